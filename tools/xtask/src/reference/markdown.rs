// SPDX-License-Identifier: GPL-2.0-only
//! Converts the part of man(7) that the project's pages use. Any other macro or escape is an error.

use anyhow::Context;
use anyhow::Result;
use anyhow::bail;

/// The escapes other than fonts, without their backslash.
const ESCAPES: [(&str, &str); 4] = [("-", "-"), ("&", ""), ("(dq", "\""), ("e", "\\")];

/// Characters that Markdown would interpret in running text.
const SPECIAL: [char; 6] = ['\\', '`', '*', '<', '|', '#'];

/// The runs of a line, each with its font: `R`, `B` or `I`.
fn runs(mut line: &str) -> Result<Vec<(char, String)>> {
    let (mut runs, mut font, mut run) = (Vec::new(), 'R', String::new());
    while let Some((text, rest)) = line.split_once('\\') {
        run += text;
        if let Some(rest) = rest.strip_prefix('f') {
            runs.push((font, std::mem::take(&mut run)));
            font = rest.chars().next().context("a font without a name")?;
            line = rest.strip_prefix(['R', 'B', 'I']).context("unknown font")?;
        } else {
            let escape = ESCAPES.iter().find(|(name, _)| rest.starts_with(name));
            let (name, text) = escape.context("unknown escape")?;
            run += text;
            line = &rest[name.len()..];
        }
    }
    runs.push((font, run + line));
    Ok(runs)
}

fn plain(line: &str) -> Result<String> {
    Ok(runs(line)?.into_iter().map(|(_, text)| text).collect())
}

/// Bold text becomes code, because the pages use it for what is typed, unless it is a sentence.
fn inline(line: &str) -> Result<String> {
    let mut out = String::new();
    for (font, text) in runs(line)? {
        let word = text.trim();
        let escaped = SPECIAL.iter().fold(word.to_owned(), |word, special| {
            word.replace(*special, &format!("\\{special}"))
        });
        let marked = match font {
            _ if word.is_empty() => String::new(),
            'B' if word.starts_with(char::is_uppercase) && word.ends_with('.') => {
                format!("**{escaped}**")
            }
            'B' => format!("`{word}`"),
            'I' => format!("*{escaped}*"),
            _ => escaped,
        };
        out += &text.replacen(word, &marked, 1);
    }
    Ok(out)
}

/// The arguments of a macro. Quotes keep spaces in one.
fn words(arguments: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (index, part) in arguments.split('"').enumerate() {
        match index % 2 {
            0 => words.extend(part.split_whitespace()),
            _ => words.push(part),
        }
    }
    words
}

/// A line of text, or a font macro, as Markdown.
fn text(line: &str) -> Result<String> {
    let Some(request) = line.strip_prefix('.') else {
        return inline(line);
    };
    let (name, arguments) = request.split_once(' ').unwrap_or((request, ""));
    let words = match name {
        "B" | "I" => vec![words(arguments).join(" ")],
        "BI" | "BR" | "IR" => words(arguments).into_iter().map(str::to_owned).collect(),
        _ => bail!("unknown macro"),
    };
    let fonts = name.chars().cycle().zip(words);
    inline(&String::from_iter(
        fonts.map(|(font, word)| format!("\\f{font}{word}")),
    ))
}

#[derive(Default)]
struct Page {
    out: String,
    /// The indentation of the current paragraph, in list levels.
    level: usize,
    /// The level of a plain paragraph within each `.RS`.
    margins: Vec<usize>,
}

impl Page {
    fn margin(&self) -> usize {
        self.margins.last().copied().unwrap_or(0)
    }

    fn line(&mut self, text: &str) {
        let is_started = self.out.ends_with(' ');
        let indent = "  ".repeat(if is_started { 0 } else { self.level });
        self.out += format!("{indent}{text}").trim_end();
        self.out.push('\n');
    }

    fn paragraph(&mut self, level: usize) {
        if !self.out.ends_with("\n\n") {
            self.out.push('\n');
        }
        self.level = level;
    }

    fn heading(&mut self, marks: &str, title: &str) -> Result<()> {
        self.margins.clear();
        self.paragraph(0);
        self.line(&format!("{marks} {}", inline(title)?));
        self.paragraph(0);
        Ok(())
    }

    fn item(&mut self) {
        self.paragraph(self.margin() + 1);
        self.out += &"  ".repeat(self.margin());
        self.out += "- ";
    }

    /// Continues the last line.
    fn append(&mut self, text: &str) {
        self.out.truncate(self.out.trim_end().len());
        self.out += text;
    }

    fn tag(&mut self, line: Option<&str>) -> Result<()> {
        self.line(&text(line.context("the tag is missing")?)?);
        self.paragraph(self.level);
        Ok(())
    }

    fn code<'a>(&mut self, lines: impl Iterator<Item = &'a str>) -> Result<()> {
        self.paragraph(self.level);
        self.line("```text");
        for line in lines.take_while(|line| ![".fi", ".EE"].contains(line)) {
            self.line(&plain(line)?);
        }
        self.line("```");
        self.paragraph(self.level);
        Ok(())
    }

    fn table<'a>(&mut self, lines: impl Iterator<Item = &'a str>) -> Result<()> {
        let rows = lines.skip_while(|line| !line.contains('\t'));
        for (index, row) in rows.take_while(|line| *line != ".TE").enumerate() {
            let cells: Vec<String> = row.split('\t').map(inline).collect::<Result<_>>()?;
            self.line(&format!("| {} |", cells.join(" | ")));
            if index == 0 {
                self.line(&format!("|{}", " --- |".repeat(cells.len())));
            }
        }
        Ok(())
    }

    /// Converts a line, and those of `rest` that belong to it.
    fn add<'a>(&mut self, line: &str, rest: &mut impl Iterator<Item = &'a str>) -> Result<()> {
        let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
        match (name, words(arguments).as_slice()) {
            (".\\\"" | ".", _) => {}
            (".TH", [name, section, ..]) => {
                self.heading("#", &format!("{}({section})", name.to_lowercase()))?;
            }
            (".SH", words) => self.heading("##", &words.join(" "))?,
            (".SS", words) => self.heading("###", &words.join(" "))?,
            (".PP", _) => self.paragraph(self.margin()),
            (".IP", []) => self.paragraph(self.level),
            (".IP", ["\\(bu", ..]) => self.item(),
            (".TP", _) => {
                self.item();
                self.tag(rest.next())?;
            }
            (".TQ", _) => {
                self.append(", ");
                self.tag(rest.next())?;
            }
            (".RS", _) => self.margins.push(self.level),
            (".RE", _) => self.level = self.margins.pop().context("no .RS")?,
            (".br", _) => self.append("\\\n"),
            (".nf" | ".EX", _) => self.code(rest)?,
            (".TS", _) => self.table(rest)?,
            _ => self.line(&text(line)?),
        }
        Ok(())
    }
}

/// Converts a whole page.
pub(super) fn convert(roff: &str) -> Result<String> {
    let (mut page, mut lines) = (Page::default(), roff.lines());
    // The first line of a page with a table tells man to run tbl.
    while let Some(line) = lines.find(|line| *line != "'\\\" t") {
        page.add(line, &mut lines)
            .with_context(|| line.to_owned())?;
    }
    page.append("\n");
    Ok(page.out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_keeps_its_structure() {
        let roff = ".TH A\\-B 8 \"\" x\n.SH SEE ALSO\n.TP\n.B \\-a\n.TQ\n.BI \"\\-b \" N\n\
                    Sets \\fIa_b\\fR to \\(dq*\\(dq.\n.RS\n.IP \\(bu 2\nOne\n.RE\n.IP\n.nf\n\
                    \\fBx\\fR = \\e\n.fi\n.PP\n.TS\nl l.\na\tb\nc\td\n.TE\n";
        let markdown = "\n# a-b(8)\n\n## SEE ALSO\n\n- `-a`, `-b` *N*\n\n  \
                        Sets *a_b* to \"\\*\".\n\n  - One\n\n  ```text\n  x = \\\n  ```\n\n\
                        | a | b |\n| --- | --- |\n| c | d |\n";
        assert_eq!(convert(roff).unwrap(), markdown);
    }

    #[test]
    fn nothing_unknown_is_dropped() {
        for line in [".UR x", "a \\(em b", "\\fCa", ".IP 1.", ".RE", ".TP"] {
            assert!(convert(line).is_err(), "{line}");
        }
    }
}
