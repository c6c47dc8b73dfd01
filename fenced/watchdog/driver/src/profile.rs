// SPDX-License-Identifier: GPL-2.0-only
//! What is known about each driver, from the kernel's `drivers/watchdog`.

use watchdog_core::two_stage_expiry_ms;

const SOFTDOG: &str = "Software Watchdog";

/// The warning for a driver whose pretimeout cannot be turned off.
#[must_use]
pub fn pretimeout_warning(identity: &str, pretimeout_s: u32) -> String {
    format!(
        "the watchdog {identity} keeps a pretimeout, and may panic this node {pretimeout_s} s \
         before its timeout"
    )
}

/// The behaviour of one driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Profile(Kind);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Resets at the timeout.
    Punctual,
    /// May reset only when its timer expires for the second time.
    TwoStage,
    /// Its data sheet allows three times the nominal timeout.
    Max63xx,
    Softdog,
    It87,
    S3c2410,
    Mpc8xxx,
    Ie6xx,
}

/// A module parameter that can disable the reset.
pub(crate) struct Mode {
    pub(crate) module: &'static str,
    pub(crate) parameter: &'static str,
    /// Whether the driver resets the machine with this value.
    pub(crate) resets: fn(&str) -> bool,
}

impl Profile {
    /// The profile of the driver with this identity and firmware version.
    #[must_use]
    pub fn of(identity: &str, version: Option<u32>) -> Self {
        Self(match identity {
            // The chip resets at its second expiry. The driver halves the count for version 1 only.
            "iTCO_wdt" if version == Some(1) => Kind::Punctual,
            "Broadcom BCM2835 Watchdog timer"
            | "HPE iLO2+ HW Watchdog Timer"
            | "i6300ESB timer"
            | "intel_oc_wdt"
            | "pseries-wdt"
            | "SP5100 TCO timer"
            | "sp805-wdt"
            | "xen_wdt" => Kind::Punctual,
            SOFTDOG => Kind::Softdog,
            "IT87 WDT" => Kind::It87,
            "S3C2410 Watchdog" => Kind::S3c2410,
            "MPC8xxx" => Kind::Mpc8xxx,
            "Intel Atom E6xx Watchdog" => Kind::Ie6xx,
            "max63xx Watchdog" => Kind::Max63xx,
            // Besides unknown drivers, these are the later versions of iTCO_wdt; wdat_wdt, whose
            // firmware table often describes the same chip; and sbsa_gwdt, which resets at its
            // second expiry with action=1, and defers feeds on MediaTek's chips.
            _ => Kind::TwoStage,
        })
    }

    /// The longest time from a feed to the reset, with this timeout.
    #[must_use]
    pub fn expiry_ms(self, timeout_ms: u32) -> u32 {
        match self.0 {
            Kind::Punctual | Kind::Softdog | Kind::It87 => timeout_ms,
            Kind::TwoStage | Kind::S3c2410 | Kind::Mpc8xxx | Kind::Ie6xx => {
                two_stage_expiry_ms(timeout_ms)
            }
            Kind::Max63xx => timeout_ms.saturating_mul(3),
        }
    }

    /// Why the driver is a poor choice for fencing.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        (self.0 == Kind::Softdog).then(|| {
            format!(
                "the watchdog is softdog ({SOFTDOG:?}), a kernel timer: if the kernel hangs, \
                 this node can count as fenced without being reset; select a hardware watchdog \
                 with identity in [watchdog], or with --watchdog of `cman_tool init`"
            )
        })
    }

    pub(crate) fn modes(self) -> Vec<Mode> {
        let mode = |module, parameter, resets| Mode {
            module,
            parameter,
            resets,
        };
        let is_zero: fn(&str) -> bool = |value| number(value) == Some(0);
        match self.0 {
            Kind::Softdog => vec![
                mode("softdog", "soft_noboot", is_zero),
                // With a command the reboot is an orderly one, which stops the timer and can hang.
                // Without one, the driver logs `<not set>`.
                mode("softdog", "soft_reboot_cmd", |value| value == "<not"),
            ],
            Kind::It87 => vec![mode("it87_wdt", "testmode", is_zero)],
            Kind::S3c2410 => vec![mode("s3c2410_wdt", "soft_noboot", is_zero)],
            Kind::Mpc8xxx => vec![mode("mpc8xxx_wdt", "reset", |value| {
                !value.starts_with(['0', 'n', 'N'])
            })],
            Kind::Ie6xx => vec![mode("ie6xx_wdt", "resetmode", |value| {
                number(value).is_some_and(|bits| bits & 0x10 != 0)
            })],
            Kind::Punctual | Kind::TwoStage | Kind::Max63xx => Vec::new(),
        }
    }
}

fn number(text: &str) -> Option<u32> {
    match text.strip_prefix("0x") {
        Some(digits) => u32::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}
