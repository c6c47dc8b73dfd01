// SPDX-License-Identifier: GPL-2.0-only
//! Runs each outage on the stock stack and on two setups of Conclave, and compares what it costs.
//!
//! Conclave must reset no more nodes than the stock stack, and must return wherever that returns.
//! All clusters of an outage run at the same time, so they share the host's load.

mod catalogue;
mod setup;
mod site;

use std::fmt;
use std::path::Path;
use std::process::ExitCode;

use self::catalogue::CATALOGUE;
use self::catalogue::Outage;
use self::setup::Design;
pub(crate) use self::setup::Shape;
use self::setup::Stack;
use self::site::Site;

/// What an outage has cost one cluster.
struct Cost {
    /// The nodes that were reset, in order.
    resets: Vec<u8>,
    /// Whether all healthy nodes were in service again, without an operator.
    has_returned: bool,
    /// The end of each node's journal.
    logs: String,
}

impl Cost {
    fn is_worse_than(&self, stock: &Self) -> bool {
        self.resets.len() > stock.resets.len() || stock.has_returned && !self.has_returned
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::from_iter(self.resets.iter().map(|id| format!("n{id}")));
        if words.is_empty() {
            words.push("none".to_owned());
        }
        if !self.has_returned {
            words.push("stays down".to_owned());
        }
        f.write_str(&words.join(", "))
    }
}

/// Prints a table of the reset nodes, and fails if Conclave is worse in any row. The journals of
/// those clusters follow, or with `is_verbose` all.
#[expect(clippy::print_stdout, reason = "the table is the output")]
pub(crate) fn run(root: &Path, names: &[String], shapes: &[Shape], is_verbose: bool) -> ExitCode {
    let known = Vec::from_iter(CATALOGUE.iter().map(|outage| outage.name));
    let is_known = |name: &String| name == "all" || known.contains(&name.as_str());
    if !names.iter().all(is_known) {
        println!("the outages are: {}", known.join(", "));
        return ExitCode::from(2);
    }
    println!("| Outage | Nodes | Stock | Under Pacemaker | Conclave alone |");
    println!("| --- | --- | --- | --- | --- |");
    let mut journals = String::new();
    let mut has_failed = false;
    for (number, outage) in CATALOGUE.iter().enumerate() {
        if !names
            .iter()
            .any(|name| name == "all" || name == outage.name)
        {
            continue;
        }
        let shapes = Vec::from_iter(shapes.iter().copied().filter(|shape| outage.fits(*shape)));
        for (shape, costs) in shapes
            .iter()
            .zip(measure_all(root, number, outage, &shapes))
        {
            let [stock, pacemaker, alone] = &costs;
            println!(
                "| {} | {shape} | {stock} | {pacemaker} | {alone} |",
                outage.name
            );
            for (stack, cost) in Stack::ALL.into_iter().zip(&costs) {
                let is_worse = cost.is_worse_than(stock) && outage.exception != Some(*shape);
                has_failed |= is_worse;
                if is_worse || is_verbose {
                    let verdict = if is_worse {
                        "worse than stock"
                    } else {
                        "passed"
                    };
                    let title = format!("{}, {shape}, {stack:?}: {verdict}", outage.name);
                    journals += &format!("\n{title}\n{}", cost.logs);
                }
            }
        }
    }
    print!("{journals}");
    u8::from(has_failed).into()
}

/// The costs of each shape, in the order of [`Stack::ALL`].
fn measure_all(root: &Path, number: usize, outage: &Outage, shapes: &[Shape]) -> Vec<[Cost; 3]> {
    std::thread::scope(|scope| {
        let start = |shape: Shape, stack: Stack| {
            let name = format!("o{number}s{}k{}n", shape as u8, stack as u8);
            let design = Design {
                stack,
                shape,
                extra: outage.extra,
            };
            scope.spawn(move || measure(Site::start(&name, root, design), outage))
        };
        let rows = shapes
            .iter()
            .map(|shape| Stack::ALL.map(|stack| start(*shape, stack)));
        let rows = Vec::from_iter(rows).into_iter();
        rows.map(|row| row.map(|thread| thread.join().expect("the rig works")))
            .collect()
    })
}

fn measure(mut site: Site, outage: &Outage) -> Cost {
    (outage.inject)(&mut site);
    let has_returned = site.await_return();
    Cost {
        resets: site.resets().to_vec(),
        has_returned,
        logs: site.logs(),
    }
}
