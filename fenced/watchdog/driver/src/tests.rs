// SPDX-License-Identifier: GPL-2.0-only
//! Selection and judgement, on a directory that stands for the machine.

use tempfile::TempDir;

use super::*;

fn host(identities: &[&str], files: &[(&str, &str)]) -> (TempDir, Host) {
    let directory = TempDir::new().unwrap();
    let root = directory.path().to_owned();
    let write = |name: &str, text: &str| {
        fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        fs::write(root.join(name), format!("{text}\n")).unwrap();
    };
    for (index, identity) in identities.iter().enumerate() {
        let device = format!("sys/class/watchdog/watchdog{index}");
        write(&format!("{device}/identity"), identity);
        write(&format!("{device}/nowayout"), "0");
    }
    files.iter().for_each(|(name, text)| write(name, text));
    (directory, Host { root })
}

fn select(host: &Host, path: &str, identity: Option<&str>) -> Result<Found, String> {
    let found = host.select(Path::new(path), identity);
    found.map_err(|error| error.to_string())
}

#[test]
fn an_identity_selects_its_device_whatever_the_order_of_probing() {
    let (_directory, host) = host(&["Software Watchdog", "iTCO_wdt"], &[]);
    let first = select(&host, "/dev/watchdog", None).unwrap();
    assert!(first.profile.warning().unwrap().contains("softdog"));
    let tco = select(&host, "/dev/watchdog", Some("iTCO_wdt")).unwrap();
    assert_eq!((tco.index, tco.profile.warning()), (1, None));
    assert_eq!(select(&host, "/dev/watchdog1", None), Ok(tco));
    for (path, identity, expected) in [
        ("/dev/watchdog", Some("IPMI"), "watchdog1 \"iTCO_wdt\""),
        ("/dev/watchdog2", None, "no such device"),
        ("/dev/null", None, "not a watchdog"),
    ] {
        let error = select(&host, path, identity).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_driver_gets_two_stages_unless_it_is_known_to_have_one() {
    for (identity, version, expiry_ms) in [
        ("iTCO_wdt", "1", 5000),
        ("iTCO_wdt", "2", 10_600),
        ("iTCO_wdt", "6", 10_600),
        ("iTCO_wdt", "", 10_600),
        ("wdat_wdt", "0", 10_600),
        ("SBSA Generic Watchdog", "0", 10_600),
        ("a driver of the future", "1", 10_600),
        ("max63xx Watchdog", "0", 15_000),
        ("HPE iLO2+ HW Watchdog Timer", "0", 5000),
        ("SP5100 TCO timer", "0", 5000),
        ("i6300ESB timer", "0", 5000),
    ] {
        let file = ("sys/class/watchdog/watchdog0/fw_version", version);
        let (_directory, host) = host(&[identity], &[file]);
        let profile = select(&host, "/dev/watchdog", None).unwrap().profile;
        assert_eq!(profile.expiry_ms(5000), expiry_ms, "{identity} {version}");
    }
}

#[test]
fn a_mode_that_never_resets_is_refused() {
    let loaded = |noboot| {
        format!(
            "6,1,9,-;softdog: initialized. soft_noboot={noboot} soft_margin=60 sec (nowayout=0)\n\
             6,2,9,-;softdog:              soft_reboot_cmd=<not set> soft_active_on_boot=0\n"
        )
    };
    let (bad, reloaded) = (loaded(1), loaded(1) + &loaded(0));
    let option = ("lib/modprobe.d/a.conf", "options softdog soft-noboot=1");
    let comment = ("etc/modprobe.d/a.conf", "# options softdog soft_noboot=1");
    let word = |text| [("proc/cmdline", text)];
    let it87 = "6,1,9,-;it87_wdt: initialized. timeout=60 sec (nowayout=0 testmode=1)";
    let soft = "Software Watchdog";
    for (identity, files, is_refused) in [
        (soft, &[("dev/kmsg", bad.as_str())][..], true),
        (soft, &[("dev/kmsg", &reloaded), option], false),
        (soft, &[option], true),
        (soft, &[option, comment], false),
        (soft, &word("ro softdog.soft_noboot=1"), true),
        (soft, &word("softdog.soft_reboot_cmd=recovery"), true),
        ("iTCO_wdt", &[("dev/kmsg", &bad)], false),
        ("IT87 WDT", &[("dev/kmsg", it87)], true),
        ("S3C2410 Watchdog", &word("s3c2410_wdt.soft_noboot=1"), true),
        ("MPC8xxx", &word("mpc8xxx_wdt.reset=0"), true),
        ("MPC8xxx", &word("mpc8xxx_wdt.reset=Y"), false),
        (
            "Intel Atom E6xx Watchdog",
            &word("ie6xx_wdt.resetmode=0x08"),
            true,
        ),
    ] {
        let (_directory, host) = host(&[identity], files);
        let result = host.select(Path::new("/dev/watchdog"), None);
        let never_resets = matches!(result, Err(Error::NeverResets { .. }));
        assert_eq!(never_resets, is_refused, "{files:?}: {result:?}");
    }
}
