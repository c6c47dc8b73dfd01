// SPDX-License-Identifier: GPL-2.0-only
//! Encodings, damaged files, and input that tries to leave its string or comment.

use super::*;

const KINDS: [(Origin, &str); 3] = [
    (Origin::Corosync, "pacemaker-ipmi.conf"),
    (Origin::Cib, "pacemaker-ipmi.xml"),
    (Origin::Dlm, "dlm-devices.dlm"),
];

fn sample(name: &str) -> String {
    std::fs::read_to_string(fixture(name)).unwrap()
}

fn convert_as(origin: Origin, bytes: &[u8]) -> Result<Imported, Malformed> {
    let conf = corosync_conf(3, "");
    let is = |kind| (origin == kind).then_some(bytes);
    let inputs = Inputs {
        corosync: is(Origin::Corosync).unwrap_or(conf.as_bytes()),
        cib: is(Origin::Cib),
        dlm: is(Origin::Dlm),
        sbd: is(Origin::Sbd),
    };
    convert(inputs, &Lab)
}

#[test]
fn encodings_and_line_endings_make_no_difference() {
    for (origin, name) in KINDS {
        let text = sample(name);
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let comment: &[u8] = match origin {
            Origin::Cib => b"<!-- M\xfcller -->",
            Origin::Corosync => b"\xa0\xa0# M\xfcller",
            Origin::Dlm | Origin::Sbd => b"# M\xfcller",
        };
        let variants = [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            text.replace('\n', " \t\n").into_bytes(),
            text.trim_end().into(),
            [text.as_bytes(), comment].concat(),
        ];
        let expected = convert_as(origin, text.as_bytes()).unwrap().toml;
        for (index, bytes) in variants.iter().enumerate() {
            assert_eq!(
                convert_as(origin, bytes).unwrap().toml,
                expected,
                "{name} {index}"
            );
        }
    }
}

#[test]
fn a_password_in_another_encoding_is_a_todo() {
    let text = cib("", &device("a", "fence_apc", "password=gr\u{fc}n"), "");
    let latin1 = Vec::from_iter(text.chars().map(|c| u8::try_from(c).unwrap()));
    convert_as(Origin::Cib, &latin1)
        .unwrap()
        .assert_todo("password is not UTF-8");
}

#[test]
fn a_cib_that_is_cut_anywhere_is_refused_at_its_last_line() {
    let text = sample("pacemaker-vms.xml");
    for length in 0..text.trim_end().len() {
        let part = &text[..length];
        let error = convert_as(Origin::Cib, part.as_bytes()).unwrap_err();
        assert_eq!(
            error.place,
            Origin::Cib.at(part.lines().count().max(1)),
            "{error:?}"
        );
    }
}

#[test]
fn malformed_files_are_refused_with_their_line() {
    let deep = [
        "a {\n".repeat(99),
        "<a>\n".repeat(9999) + &"</a>".repeat(9999),
    ];
    for (origin, text, line) in [
        (Origin::Corosync, "", 1),
        (
            Origin::Corosync,
            "totem {\n}\nnodelist {\nnode {\nname: a\n",
            4,
        ),
        (Origin::Corosync, "totem {\n}\n}\n", 3),
        (Origin::Corosync, "totem {\n} token: 1\n", 2),
        (Origin::Corosync, "totem {\ninterface { ttl: 1 }\n}\n", 2),
        (Origin::Corosync, "totem {\n}\n\0\0\0", 3),
        (Origin::Corosync, "<cluster name=\"x\">\n", 1),
        (Origin::Corosync, &deep[0], 33),
        (Origin::Cib, "\n<html></html>", 2),
        (Origin::Cib, "\nprimitive a stonith:fence_apc", 2),
        (Origin::Cib, "<cib/>", 1),
        (Origin::Cib, "<cib>\n<configuration>\n</cib>", 3),
        (Origin::Cib, "<cib><configuration/></cib>\n<cib/>", 2),
        (Origin::Cib, "<cib>\n<configuration a='1' a='2'/></cib>", 2),
        (
            Origin::Cib,
            "<cib>\n<configuration a='x&secret;'/></cib>",
            2,
        ),
        (Origin::Cib, "<cib>\n<configuration a=1/></cib>", 2),
        (Origin::Cib, &deep[1], 65),
        (Origin::Dlm, "log_debug=1\npost_join", 2),
        (Origin::Dlm, "log_debug=1\npost_join_delay=", 2),
        (Origin::Dlm, "\ndevice a", 2),
        (Origin::Dlm, "device a fence_apc password secret", 1),
        (Origin::Dlm, "totem {\n}", 1),
    ] {
        let error = convert_as(origin, text.as_bytes()).unwrap_err();
        assert_eq!(error.place, origin.at(line), "{text:?}: {error:?}");
        assert!(!error.message.contains("secret"), "{error:?}");
    }
}

#[test]
fn the_error_names_the_file_that_is_wrong() {
    let (good, wrong) = (
        fixture("pacemaker-ipmi.conf"),
        fixture("pacemaker-ipmi.toml"),
    );
    let (good, wrong) = (good.as_path(), wrong.as_path());
    for (corosync, cib, dlm) in [
        (wrong, None, None),
        (good, Some(wrong), None),
        (good, None, Some(wrong)),
    ] {
        let error = run(Inputs {
            corosync,
            cib,
            dlm,
            sbd: None,
        })
        .unwrap_err()
        .to_string();
        assert!(
            error.starts_with(&format!("{}: line ", wrong.display())),
            "{error}"
        );
    }
}

#[test]
fn a_password_arrives_unchanged() {
    let written = "a&quot;\\ }#&#9;[2J&#133;&#x202e;\u{e9}&amp;&apos;";
    let text = cib(
        "",
        &device("a", "fence_apc", &format!("password={written}")),
        "",
    );
    let config = import(&corosync_conf(2, ""), Some(&text), None).config();
    let expected = "password=a\"\\ }#\t[2J\u{85}\u{202e}\u{e9}&'\n";
    assert_eq!(config.fence_devices[0].options.lines(), expected);
}

#[test]
fn damaged_input_never_panics_or_adds_lines_of_its_own() {
    let insertions = [
        "\"",
        "'",
        "\\",
        "\r",
        "\u{1b}[2J",
        "\u{85}",
        "\u{202e}",
        "\u{2028}",
        "\u{e9}",
        "=",
        ":",
        "&#10;injected = 1&#10;",
        "&#13;",
        "&quot;",
        "99999999999999999999",
        "4294967295",
        "/../",
    ];
    for seed in 0..1500 {
        let random = &mut Random(seed);
        let (origin, name) = *random.pick(&KINDS);
        let mut bytes = sample(name).into_bytes();
        for _ in 0..=random.below(2) {
            let at = random.below(bytes.len() - 2);
            let end = at + random.below(2);
            bytes.splice(at..end, random.pick(&insertions).bytes());
        }
        let Ok(imported) = convert_as(origin, &bytes) else {
            continue;
        };
        let context = format!("seed {seed}\n{}", imported.toml);
        assert!(
            !imported
                .toml
                .contains(|c| c != '\n' && cluster_rt::text::is_invisible(c)),
            "{context}"
        );
        assert!(!imported.toml.contains("\ninjected"), "{context}");
        let head = imported.toml.strip_suffix(imported.body()).unwrap();
        assert!(
            head.trim_end().lines().all(|line| line.starts_with('#')),
            "{context}"
        );
        assert!(
            !imported.is_translated() || config::parse(&imported.toml).is_ok(),
            "{context}"
        );
    }
}
