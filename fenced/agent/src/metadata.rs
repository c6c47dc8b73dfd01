// SPDX-License-Identifier: GPL-2.0-only
//! An agent's metadata: the XML that `-o metadata` prints.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::process::ExitStatus;
use std::time::Duration;

use roxmltree::Document;
use roxmltree::Node;
use roxmltree::ParsingOptions;

use cluster_rt::config::Action;
use cluster_rt::config::Options;

/// Root element of the metadata of every agent.
const ROOT: &str = "resource-agent";

/// The name that older fabric agents use for `on`.
const ENABLE: &str = "enable";

/// Options that callers add to every call, whether an agent knows them or not.
const ADDED: [&str; 5] = ["action", "nodename", "node", "agent", "fail_time"];

/// The actions and options that an agent supports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The agent's description of itself.
    about: String,
    /// Options the agent knows, by their names.
    parameters: BTreeMap<String, Parameter>,
    actions: BTreeSet<String>,
    /// How a node is switched on again.
    unfencing: Unfencing,
}

/// An agent's metadata for the action that unfences a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Unfencing {
    /// It is to be done whenever a node joins the cluster.
    is_automatic: bool,
    /// Only the node itself can do it.
    is_on_target: bool,
}

/// An option of an agent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parameter {
    /// It must be given, unless there is a default.
    pub is_required: bool,
    /// There is a newer name of the same.
    pub is_deprecated: bool,
    /// Its value when it is not given.
    pub default: Option<String>,
    /// The older name of the same.
    pub obsoletes: Option<String>,
    /// The agent's description of the parameter.
    pub about: String,
}

/// The reason why an agent's metadata is not available.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// The agent cannot be started.
    #[error("{0}")]
    Start(String),
    /// The agent did not end.
    #[error("-o metadata timed out after {} s", .0.as_secs())]
    Time(Duration),
    /// The agent does not know the action.
    #[error("-o metadata failed: {0}")]
    Status(ExitStatus),
    /// The agent's output is not metadata.
    #[error("the output of -o metadata is not fence agent XML: {0}")]
    Form(String),
}

/// Names are the same with dashes and underscores.
fn normal(name: &str) -> String {
    name.replace('-', "_")
}

impl Metadata {
    /// Reads what an agent printed.
    ///
    /// # Errors
    /// [`MetadataError::Form`].
    pub fn parse(text: &str) -> Result<Self, MetadataError> {
        let form = |error: &dyn std::fmt::Display| MetadataError::Form(error.to_string());
        let options = ParsingOptions {
            allow_dtd: true,
            ..ParsingOptions::default()
        };
        // A script may print other lines before the document.
        let xml = &text[text.find('<').unwrap_or_default()..];
        let document = Document::parse_with_options(xml, options).map_err(|error| form(&error))?;
        let root = document.root_element();
        if !root.has_tag_name(ROOT) {
            return Err(form(&format_args!("the element {ROOT} is missing")));
        }
        let mut metadata = Self {
            about: root.attribute("shortdesc").unwrap_or_default().to_owned(),
            ..Self::default()
        };
        for element in root.descendants() {
            match (element.tag_name().name(), element.attribute("name")) {
                ("parameter", Some(name)) => metadata.add_parameter(name, element),
                ("action", Some(name)) => metadata.add_action(name, element),
                _ => {}
            }
        }
        if metadata.actions.is_empty() {
            return Err(form(&"it lists no actions"));
        }
        Ok(metadata)
    }

    fn add_parameter(&mut self, name: &str, element: Node<'_, '_>) {
        let child = |tag: &str| element.children().find(|child| child.has_tag_name(tag));
        let default = child("content").and_then(|content| content.attribute("default"));
        let about = child("shortdesc").and_then(|about| about.text());
        let parameter = Parameter {
            // The new name of a deprecated one is asked for instead.
            is_required: is_set(element, "required") && !is_set(element, "deprecated"),
            is_deprecated: is_set(element, "deprecated"),
            default: default.map(str::to_owned),
            obsoletes: element.attribute("obsoletes").map(normal),
            about: about.unwrap_or_default().to_owned(),
        };
        self.parameters.insert(normal(name), parameter);
    }

    fn add_action(&mut self, name: &str, element: Node<'_, '_>) {
        let name = name.to_ascii_lowercase();
        if [Action::On.name(), ENABLE].contains(&name.as_str()) {
            self.unfencing = Unfencing {
                is_automatic: is_set(element, "automatic"),
                is_on_target: is_set(element, "on_target"),
            };
        }
        self.actions.insert(name);
    }

    /// The agent's description of itself.
    #[must_use]
    pub fn about(&self) -> &str {
        &self.about
    }

    /// Its options by name.
    pub fn parameters(&self) -> impl Iterator<Item = (&str, &Parameter)> {
        let parameters = self.parameters.iter();
        parameters.map(|(name, parameter)| (name.as_str(), parameter))
    }

    /// An option by its name, with underscores.
    pub(crate) fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.parameters.get(name)
    }

    /// The one name that stands for all spellings of an option, such as `plug` for `port`.
    pub(crate) fn current_name(&self, name: &str) -> String {
        let name = normal(name);
        let mut parameters = self.parameters.iter();
        let newer = parameters.find(|(_, parameter)| parameter.obsoletes.as_ref() == Some(&name));
        newer.map_or(name, |(newer, _)| newer.clone())
    }

    /// The spelling under which `options` contain an option.
    pub(crate) fn name_in<'a>(&self, options: &'a Options, name: &str) -> Option<&'a str> {
        let wanted = self.current_name(name);
        let mut names = options.names();
        names.find(|given| self.current_name(given) == wanted)
    }

    /// The names of its actions.
    pub fn actions(&self) -> impl Iterator<Item = &str> {
        self.actions.iter().map(String::as_str)
    }

    /// Whether it knows an action. Fabric agents call off and on disable and enable, too.
    #[must_use]
    pub fn knows(&self, action: Action) -> bool {
        let other = match action {
            Action::Off => "disable",
            Action::On => ENABLE,
            Action::Reboot | Action::Status | Action::Monitor => "",
        };
        self.actions.contains(action.name()) || self.actions.contains(other)
    }

    /// The question about a node that changes nothing, of those it knows; none: it may take any for
    /// an order, as it says nothing of such a question.
    #[must_use]
    pub fn question(&self) -> Option<Action> {
        let questions = [Action::Status, Action::Monitor];
        questions.into_iter().find(|action| self.knows(*action))
    }

    /// Whether it has the actions from which fenced composes a reboot.
    pub(crate) fn can_confirm_off(&self) -> bool {
        let needed = [Action::Off, Action::Status, Action::On];
        needed.into_iter().all(|action| self.knows(action))
    }

    /// Whether it resets by default, instead of switching off and on. Its authors then distrust
    /// `off`: that of `fence_gce` is a graceful shutdown, which also discards local disks.
    pub(crate) fn prefers_reset(&self) -> bool {
        let default = self
            .parameter("method")
            .and_then(|method| method.default.as_deref());
        default.is_some_and(|default| default.eq_ignore_ascii_case("cycle"))
    }

    /// Whether it cuts a node off from storage or network, and does not touch its power: such an
    /// agent has no `reboot`.
    #[must_use]
    pub fn is_fabric(&self) -> bool {
        self.knows(Action::Off) && !self.knows(Action::Reboot)
    }

    /// Whether a node that it has cut off is switched on again when it joins the cluster in another
    /// boot, without an operator.
    #[must_use]
    pub fn unfences_at_start(&self) -> bool {
        self.is_fabric() && self.knows(Action::On) && self.unfencing.is_automatic
    }

    /// Whether only the node itself can be switched on by it.
    #[must_use]
    pub fn unfences_on_target(&self) -> bool {
        self.unfencing.is_on_target
    }

    /// The action used unless the configuration names one. A node that comes back by itself is
    /// worth more than a node that stays off, but a fabric agent can only cut off.
    #[must_use]
    pub fn default_action(&self) -> Action {
        if self.is_fabric() {
            Action::Off
        } else {
            Action::Reboot
        }
    }

    /// The actions that fence a node, of those it knows.
    pub(crate) fn fencing_actions(&self) -> String {
        let all = [Action::Reboot, Action::Off];
        let known = all.into_iter().filter(|action| self.knows(*action));
        known.map(Action::name).collect::<Vec<_>>().join(" or ")
    }

    /// Whether an option is one that the agent lists, or one that every caller adds.
    pub(crate) fn accepts(&self, name: &str) -> bool {
        self.parameters.contains_key(&normal(name)) || ADDED.contains(&name)
    }

    /// The problems with the options of a call, one line each.
    #[must_use]
    pub fn complaints(&self, options: &Options) -> Vec<String> {
        let given: BTreeSet<String> = options.names().map(normal).collect();
        let mut found = Vec::new();
        for name in options.names().filter(|it| !self.accepts(it)) {
            // In a secrets file, the name may be part of a password.
            let name = match options.line_of(name) {
                Some(line) => format!("in line {line} of the secrets"),
                None => format!("{:?}", normal(name)),
            };
            found.push(format!(
                "the agent does not know the option {name}; remove it, or correct its name"
            ));
        }
        for name in options.names() {
            let first = self.name_in(options, name).unwrap_or(name);
            if first != name && options.open(first) != options.open(name) {
                found.push(format!(
                    "{first:?} and {name:?} are the same option, with different values; remove one"
                ));
            }
        }
        for (name, parameter) in &self.parameters {
            let names = [Some(name), parameter.obsoletes.as_ref()];
            let is_given = names.iter().flatten().any(|name| given.contains(*name))
                || ADDED.contains(&name.as_str())
                // Some agents accept substitutes for these: see `target::missing`.
                || ["plug", "port"].contains(&name.as_str());
            let is_missing = !is_given && !options.is_partial();
            if parameter.is_required && parameter.default.is_none() && is_missing {
                found.push(format!(
                    "the agent needs the option {name:?}; add it to the options of the device \
                     or of its entry in the method"
                ));
            }
        }
        found
    }
}

fn is_set(element: Node<'_, '_>, name: &str) -> bool {
    element.attribute(name) == Some("1")
}

#[cfg(test)]
mod tests {
    use super::*;

    const POWER: &str = r#"<?xml version="1.0" ?>
<resource-agent name="fence_demo" shortdesc="x" >
<symlink name="fence_other" shortdesc="y"/>
<longdesc>Some &lt;words&gt;.</longdesc>
<parameters>
	<parameter name="action" unique="0" required="1">
		<getopt mixed="-o, --action=[action]" />
		<content type="string" default="reboot"  />
	</parameter>
	<parameter name="ip" unique="0" required="1" obsoletes="ipaddr">
		<content type="string"  />
	</parameter>
	<parameter name="ipaddr" unique="0" required="1" deprecated="1">
		<content type="string"  />
	</parameter>
	<parameter name="plug" unique="0" required="1" obsoletes="port">
		<content type="string"  />
	</parameter>
	<parameter name="login_timeout" unique="0" required="0">
		<content type="second" default="5"  />
	</parameter>
</parameters>
<actions>
	<action name="on" automatic="0"/>
	<action name="off" />
	<action name="reboot" />
	<action name="status" />
	<action name="metadata" />
</actions>
</resource-agent>
"#;

    fn options(pairs: &[(&str, &str)]) -> Options {
        let mut options = Options::default();
        for (name, value) in pairs {
            options.set(name, value, false);
        }
        options
    }

    #[test]
    fn actions_and_kind_are_read() {
        let power = Metadata::parse(POWER).unwrap();
        for action in [Action::On, Action::Off, Action::Reboot, Action::Status] {
            assert!(power.knows(action), "{action}");
        }
        assert!(!power.knows(Action::Monitor) && !power.is_fabric());
        let fabric = POWER.replace("<action name=\"reboot\" />", "");
        assert!(Metadata::parse(&fabric).unwrap().is_fabric());
        let old = fabric
            .replace("\"off\"", "\"disable\"")
            .replace("\"on\"", "\"enable\"");
        let old = Metadata::parse(&old).unwrap();
        assert!(old.knows(Action::Off) && old.knows(Action::On) && old.is_fabric());
    }

    #[test]
    fn what_an_agent_says_of_itself_and_its_options_is_read() {
        let text = POWER.replace(
            "<content type=\"string\" default=\"reboot\"  />",
            "<content type=\"string\" default=\"reboot\"/><shortdesc lang=\"en\">on &amp; off \
             &lt;now&gt;</shortdesc>",
        );
        let agent = Metadata::parse(&text).unwrap();
        assert_eq!(agent.about(), "x");
        let (name, action) = agent.parameters().next().unwrap();
        assert_eq!((name, &*action.about), ("action", "on & off <now>"));
        assert_eq!(action.default.as_deref(), Some("reboot"));
        assert!(
            agent
                .actions()
                .eq(["metadata", "off", "on", "reboot", "status"])
        );
    }

    #[test]
    fn only_questions_that_it_says_it_knows_are_asked() {
        let ask = |text: &str| Metadata::parse(text).unwrap().question();
        assert_eq!(ask(POWER), Some(Action::Status));
        assert_eq!(
            ask(&POWER.replace("\"status\"", "\"monitor\"")),
            Some(Action::Monitor)
        );
        assert_eq!(ask(&POWER.replace("\"status\"", "\"list\"")), None);
    }

    #[test]
    fn who_switches_a_node_on_again_is_read() {
        let on = "<action name=\"on\" automatic=\"0\"/>";
        let fabric = POWER.replace("<action name=\"reboot\" />", "");
        for (words, at_start, on_target) in [
            ("automatic=\"0\"", false, false),
            ("automatic=\"1\"", true, false),
            ("on_target=\"1\" automatic=\"1\"", true, true),
        ] {
            let text = fabric.replace(on, &format!("<action name=\"on\" {words}/>"));
            let agent = Metadata::parse(&text).unwrap();
            let found = (agent.unfences_at_start(), agent.unfences_on_target());
            assert_eq!(found, (at_start, on_target), "{words}");
        }
        // A power agent has nothing to do at a node's start.
        let power = POWER.replace("automatic=\"0\"", "automatic=\"1\"");
        assert!(!Metadata::parse(&power).unwrap().unfences_at_start());
    }

    #[test]
    fn options_it_does_not_know_and_those_it_needs_are_named() {
        let power = Metadata::parse(POWER).unwrap();
        let good = options(&[
            ("ip", "h"),
            ("plug", "1"),
            ("login-timeout", "3"),
            ("nodename", "n"),
        ]);
        // The old name is required by itself, but the new one is the same.
        assert_eq!(power.complaints(&good), Vec::<String>::new());
        let old = options(&[("ipaddr", "h")]);
        assert_eq!(power.complaints(&old), Vec::<String>::new());
        let bad = options(&[("ipp", "h")]);
        let complaints = power.complaints(&bad);
        assert_eq!(complaints.len(), 2, "{complaints:?}");
        assert!(
            complaints[0].contains("does not know the option \"ipp\""),
            "{complaints:?}"
        );
        assert!(
            complaints[1].contains("needs the option \"ip\""),
            "{complaints:?}"
        );
    }

    #[test]
    fn a_banner_and_a_document_type_are_accepted() {
        let typed = POWER.replace("?>", "?><!DOCTYPE resource-agent SYSTEM 'ra-api-1.dtd'>");
        let parsed = Metadata::parse(&format!("fence_demo 1.0\n\n{typed}"));
        assert_eq!(parsed.unwrap(), Metadata::parse(POWER).unwrap());
    }

    #[test]
    fn what_is_no_metadata_is_refused() {
        for text in [
            "",
            "usage: agent [options]",
            "<html><body/></html>",
            "<resource-agent name=\"x\"><actions></actions></resource-agent>",
            "<resource-agent><actions><action name=\"off\"></resource-agent>",
        ] {
            assert!(Metadata::parse(text).is_err(), "{text}");
        }
    }
}
