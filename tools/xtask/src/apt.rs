// SPDX-License-Identifier: GPL-2.0-only
//! The package archive's metadata, read as text: where the mirror is, which kernel to take.
//!
//! Pure functions over the files and outputs of apt; nothing here touches the system. Rules: the
//! mirror is the one this machine already uses; a kernel counts only if image, headers and source
//! have the same version.

use std::collections::BTreeSet;

use anyhow::Result;
use anyhow::bail;

use crate::series;
use crate::series::Series;

/// The suite of the toolchain root and the nodes.
pub(crate) const SUITE: &str = "trixie";

/// The suite before [`SUITE`]. The packages install there too, and its kernel is tested.
pub(crate) const OLDER_SUITE: &str = "bookworm";

/// The archives we need, by address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mirrors {
    /// Releases, updates and backports.
    pub main: String,
    /// Address of the archive with security updates; none if this machine uses none.
    pub security: Option<String>,
}

impl Mirrors {
    /// Lines of a sources.list for the release `suite`, signed by `keyring`.
    pub(crate) fn lines(&self, suite: &str, keyring: &str) -> String {
        let main = &self.main;
        let mut text = String::new();
        for part in ["", "-updates", "-backports"] {
            text.push_str(&format!(
                "deb [signed-by={keyring}] {main} {suite}{part} main\n"
            ));
        }
        if let Some(security) = &self.security {
            text.push_str(&format!(
                "deb [signed-by={keyring}] {security} {suite}-security main\n"
            ));
        }
        text
    }
}

/// The Debian mirrors among `sources`, lines `SUITE URI` of a machine with this os-release file.
/// There are none on another distribution, or if no source is reachable from inside a root.
pub(crate) fn choose_mirrors(sources: &str, os_release: &str) -> Option<Mirrors> {
    let is_debian = os_release_field(os_release, "ID=") == Some("debian");
    let codename = codename(os_release).filter(|_| is_debian)?;
    let with = |suite: String| {
        let mut sources = sources.lines().filter_map(|line| line.split_once(' '));
        let (_, uri) = sources.find(|(name, uri)| *name == suite && uri.starts_with("http"))?;
        Some(uri.trim_end_matches('/').to_owned())
    };
    Some(Mirrors {
        main: with(codename.to_owned())?,
        security: with(format!("{codename}-security")),
    })
}

/// `VERSION_CODENAME` of an os-release file.
pub(crate) fn codename(os_release: &str) -> Option<&str> {
    os_release_field(os_release, "VERSION_CODENAME=")
}

fn os_release_field<'a>(os_release: &'a str, prefix: &str) -> Option<&'a str> {
    os_release
        .lines()
        .find_map(|line| line.strip_prefix(prefix))
        .map(|value| value.trim_matches('"'))
}

/// A kernel all of whose parts the archive has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Kernel {
    /// The output of `uname -r`, for example `7.2.12+deb13-amd64`.
    pub release: String,
    /// The Debian version of all three packages.
    pub version: String,
    /// The series of the release.
    pub series: Series,
    /// Whether its source is used, for Rust for Linux and User Mode Linux.
    pub has_source: bool,
}

impl Kernel {
    /// Arguments for `apt-get download`.
    pub(crate) fn packages(&self) -> Vec<String> {
        let Kernel {
            release,
            version,
            series,
            has_source,
        } = self;
        let mut packages = vec![
            format!("linux-image-{release}={version}"),
            format!("linux-headers-{release}={version}"),
        ];
        packages.extend(has_source.then(|| format!("linux-source-{series}={version}")));
        packages
    }
}

/// The newest kernel of the `wanted` series in the output of `apt-cache madison`.
///
/// The default is the newest series that builds as Rust for Linux, or else Debian's own.
pub(crate) fn choose_kernel(madison: &str, wanted: Option<Series>) -> Result<Kernel> {
    let kernels = complete_kernels(madison);
    let offered: BTreeSet<Series> = kernels.iter().map(|kernel| kernel.series).collect();
    let references = kernels.iter().filter(|kernel| kernel.has_source);
    let reference = references.map(|kernel| kernel.series).max();
    let chosen = wanted.or(reference).unwrap_or(series::STOCK);
    // Of equals, the last is taken. apt lists the newest revision of a package first.
    let best = kernels
        .into_iter()
        .rev()
        .filter(|kernel| kernel.series == chosen)
        .max_by_key(|it| {
            (
                it.has_source,
                release_numbers(&it.version),
                it.release.clone(),
            )
        });
    if let Some(kernel) = best {
        return Ok(kernel);
    }
    let offered: Vec<String> = offered.iter().map(Series::to_string).collect();
    bail!(
        "the archive has no kernel {chosen} with matching image and headers (it has: {}); choose \
         another with --kernel, or read the archive's index again: cargo xtask setup --refresh",
        offered.join(", ")
    )
}

/// The standard amd64 kernels whose image and headers have the same version.
fn complete_kernels(madison: &str) -> Vec<Kernel> {
    let offers: Vec<(&str, &str)> = madison.lines().filter_map(parse_offer).collect();
    let has = |name: &str, version: &str| offers.contains(&(name, version));
    offers
        .iter()
        .filter_map(|(name, version)| {
            let release = name.strip_prefix("linux-image-")?;
            let [major, minor, _] = release_numbers(release)?;
            let series = Series::new(major, minor);
            let is_complete = has(&format!("linux-headers-{release}"), version)
                && release.ends_with("-amd64")
                // Debian 12 also offers the series of Debian 13.
                && !["-rt-", "-cloud-", "+deb12"]
                    .iter()
                    .any(|variant| release.contains(variant));
            is_complete.then(|| Kernel {
                release: release.to_owned(),
                version: (*version).to_owned(),
                series,
                has_source: series.has_rust_for_linux()
                    && has(&format!("linux-source-{series}"), version),
            })
        })
        .collect()
}

fn parse_offer(line: &str) -> Option<(&str, &str)> {
    let mut columns = line.split('|').map(str::trim);
    Some((columns.next()?, columns.next()?))
}

/// `[7, 2, 12]` of `7.2.12+deb13-amd64` or `7.2.12-1`.
fn release_numbers(release: &str) -> Option<[u32; 3]> {
    let digits = release
        .split(|c: char| c != '.' && !c.is_ascii_digit())
        .next()?;
    let mut numbers = digits.split('.').map(str::parse);
    let found = [
        numbers.next()?.ok()?,
        numbers.next()?.ok()?,
        numbers.next()?.ok()?,
    ];
    numbers.next().is_none().then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEBIAN: &str = "ID=debian\nVERSION_CODENAME=bookworm\n";

    #[test]
    fn the_mirrors_are_those_of_this_release() {
        let main = "other http://other.example/\nbookworm http://m.example/debian/\n";
        let found = choose_mirrors(main, DEBIAN).unwrap();
        assert_eq!(
            (&*found.main, found.security),
            ("http://m.example/debian", None)
        );
        let both = format!("{main}bookworm-security http://m.example/security/\n");
        let found = choose_mirrors(&both, DEBIAN).unwrap();
        assert_eq!(found.security.as_deref(), Some("http://m.example/security"));
    }

    #[test]
    fn local_and_foreign_sources_are_no_mirrors() {
        let local = "bookworm mirror+file:///etc/apt/mirrors/debian.list/\n";
        assert_eq!(choose_mirrors(local, DEBIAN), None);
        let ubuntu = "ID=ubuntu\nID_LIKE=debian\nVERSION_CODENAME=noble\n";
        assert_eq!(
            choose_mirrors("noble http://m.example/ubuntu/\n", ubuntu),
            None
        );
    }

    #[test]
    fn sources_list_names_suites_and_keyring() {
        let mirrors = Mirrors {
            main: "M".into(),
            security: Some("S".into()),
        };
        let text = mirrors.lines(SUITE, "/k.gpg");
        assert!(
            text.contains("deb [signed-by=/k.gpg] M trixie-backports main\n"),
            "{text}"
        );
        assert!(text.contains("S trixie-security main\n"), "{text}");
    }

    fn offer(release: &str, version: &str, parts: &[&str]) -> String {
        let series: Vec<&str> = release.split('.').collect();
        parts
            .iter()
            .map(|part| match *part {
                "source" => format!("linux-source-{}.{}", series[0], series[1]),
                part => format!("linux-{part}-{release}"),
            })
            .map(|name| format!(" {name} | {version} | http://m.example trixie/main\n"))
            .collect()
    }

    const ALL: [&str; 3] = ["image", "headers", "source"];

    #[test]
    fn newest_complete_kernel_wins() {
        let madison = [
            offer("6.12.90+deb13-amd64", "6.12.90-1", &ALL),
            offer("7.2.9+deb13-amd64", "7.2.9-1~bpo13+1", &ALL),
            offer("7.2.15+deb12-amd64", "7.2.15-1~deb12u1", &ALL),
            offer("7.2.12+deb13-amd64", "7.2.12-1~bpo13+1", &ALL),
            offer(
                "7.2.13+deb13-amd64",
                "7.2.13-1~bpo13+1",
                &["image", "headers"],
            ),
            offer("7.2.14+deb13-cloud-amd64", "7.2.14-1~bpo13+1", &ALL),
            offer("7.99.4+deb13-amd64", "7.99.4-1~bpo13+1", &ALL),
            offer("8.0.1+deb13-amd64", "8.0.1-1~bpo13+1", &ALL),
        ]
        .concat();
        let kernel = choose_kernel(&madison, None).unwrap();
        assert_eq!(kernel.release, "7.2.12+deb13-amd64");
        assert_eq!(kernel.version, "7.2.12-1~bpo13+1");
        assert_eq!(kernel.packages()[2], "linux-source-7.2=7.2.12-1~bpo13+1");
    }

    #[test]
    fn source_of_another_revision_does_not_count() {
        let madison = [
            offer(
                "7.2.12+deb13-amd64",
                "7.2.12-2~bpo13+1",
                &["image", "headers"],
            ),
            offer("7.2.12+deb13-amd64", "7.2.12-1~bpo13+1", &["source"]),
        ]
        .concat();
        let kernel = choose_kernel(&madison, "7.2".parse().ok()).unwrap();
        assert!(!kernel.has_source && kernel.packages().len() == 2);
    }

    fn chosen(releases: &[&str], wanted: Option<&str>) -> Result<String> {
        let offers = releases
            .iter()
            .map(|release| offer(&format!("{release}+deb13-amd64"), release, &ALL));
        let wanted = wanted.map(|series| series.parse().unwrap());
        Ok(choose_kernel(&offers.collect::<String>(), wanted)?.version)
    }

    #[test]
    fn the_series_is_the_wanted_one_or_the_newest_reference_or_debians_own() {
        let all = ["6.12.90", "7.2.12", "7.3.8", "7.99.1", "8.0.1"];
        assert_eq!(chosen(&all, None).unwrap(), "7.3.8");
        assert_eq!(chosen(&all, Some("7.2")).unwrap(), "7.2.12");
        assert_eq!(chosen(&all, Some("8.0")).unwrap(), "8.0.1");
        let later = ["6.12.90", "8.0.1", "7.99.1"];
        assert_eq!(chosen(&later, None).unwrap(), "6.12.90");
    }

    #[test]
    fn a_missing_series_names_those_in_the_archive() {
        let error = chosen(&["6.12.90", "7.3.8"], Some("7.2")).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("it has: 6.12, 7.3") && error.contains("--kernel"),
            "{error}"
        );
    }

    #[test]
    fn codename_is_read_with_and_without_quotes() {
        assert_eq!(
            codename("ID=debian\nVERSION_CODENAME=bookworm\n"),
            Some("bookworm")
        );
        assert_eq!(codename("VERSION_CODENAME=\"trixie\"\n"), Some("trixie"));
        assert_eq!(codename("ID=debian\n"), None);
    }
}
