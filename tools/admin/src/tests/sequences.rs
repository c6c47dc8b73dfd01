// SPDX-License-Identifier: GPL-2.0-only
//! Interruptions at every request, two commands at once, and seeded sequences. `SEEDS=N` runs more.

use cmand_client::Maintenance;
use cmand_config::PATH;

use super::lab::COPY;
use super::lab::Fault;
use super::lab::Lab;
use super::lab::init_line;

const SETUPS: [(usize, &str); 6] = [
    (1, ""),
    (2, ""),
    (2, "--witness w=10.0.9.9 --disk /dev/pill"),
    (3, "--watchdog"),
    (4, "--witness w=10.0.9.9"),
    (5, "--disk /dev/pill"),
];

#[test]
fn a_repeat_after_any_interruption_reaches_the_state_that_the_dry_run_announced() {
    for (count, rest) in SETUPS {
        let lab = Lab::new();
        for line in [
            &init_line(count, rest),
            "add n6",
            "edit 180 190",
            "restart",
            "remove n6",
            "stop",
            "edit 190 200",
            "start",
        ] {
            let before = lab.state();
            let dry = lab.run(1, &format!("{line} --dry-run"), None);
            assert_eq!(lab.state(), before);
            let real = lab.run(1, line, None);
            assert_eq!(
                real.progress.expect(&real.output).steps,
                dry.progress.expect(&dry.output).steps
            );
            for (step, world) in lab.history.take().into_iter().enumerate() {
                let other = Lab::of(world);
                other.ok(1, line);
                assert_eq!(
                    other.state(),
                    lab.state(),
                    "{count} nodes, {line}, step {step}"
                );
            }
        }
    }
}

#[test]
fn the_same_init_on_two_nodes_at_once_gives_one_cluster() {
    let line = init_line(3, "");
    for due in 0..Lab::new().run(1, &line, None).requests {
        let outcome = Lab::new().run(1, &line, Some((due, Fault::Race(2, line.clone()))));
        assert!(outcome.progress.is_some(), "{due}: {}", outcome.output);
    }
}

#[test]
fn two_stops_at_once_do_not_add_up_to_a_reset() {
    let world = Lab::running(3, "--watchdog").world.take();
    for due in 0..12 {
        let lab = Lab::of(world.clone());
        lab.run(1, "stop n2", Some((due, Fault::Race(3, "stop n3".into()))));
        assert!(lab.world.borrow().is_quorate(1), "{due}");
    }
}

fn any_command(random: &mut fastrand::Rng) -> String {
    let lines = [
        "add N",
        "add N",
        "remove N",
        "stop N",
        "stop",
        "start N",
        "start",
        "start",
        "restart N",
        "restart",
        "edit ring1 #",
        "edit See See.",
        "verify",
    ];
    random
        .choice(lines)
        .unwrap()
        .replace('N', &format!("n{}", random.usize(1..=5)))
}

#[test]
fn no_sequence_resets_a_healthy_node_or_lets_a_copy_change_the_cluster() {
    let mut successes = 0;
    for seed in 0..std::env::var("SEEDS").map_or(30, |it| it.parse().unwrap()) {
        eprintln!("seed {seed}");
        let random = &mut fastrand::Rng::with_seed(seed);
        let (count, rest) = random.choice(&SETUPS[1..]).unwrap();
        let lab = Lab::running(*count, rest);
        let backups = lab.world.borrow().machines.clone();
        for _ in 0..30 {
            let (at, line) = (random.usize(1..=*count), any_command(random));
            let event = random.u8(..24);
            eprintln!("  n{at}: event {event}, {line}");
            match event {
                0 => lab.kill(at),
                1 | 2 => lab.machine(at).is_off = false,
                3 => lab.reinstall(at),
                4 => {
                    lab.reinstall(at);
                    lab.machine(at).files.clone_from(&backups[at].files);
                }
                5 => {
                    let world = &mut *lab.world.borrow_mut();
                    let has_spare = world
                        .machines
                        .iter()
                        .flat_map(|it| it.text(PATH))
                        .all(|it| it.contains("ring1"));
                    world.machines[at].dead_link = (has_spare && world.is_quorate(at)).then_some(0);
                }
                6 if lab.world.borrow().is_quorate(at) => {
                    lab.world.borrow_mut().window = Some(Maintenance {
                        nodes: vec![format!("n{at}")],
                        left_s: 60,
                    })
                }
                7 => {
                    lab.copy(at);
                    let before = lab.state();
                    lab.run(COPY, &line, None);
                    assert_eq!(lab.state(), before);
                }
                _ => {
                    let faults = [
                        Fault::Interrupt,
                        Fault::LoseReply,
                        Fault::Race(random.usize(1..=*count), any_command(random)),
                    ];
                    let fault = random.choice(faults).map(|it| (random.usize(..60), it));
                    eprintln!("    {fault:?}");
                    successes += usize::from(lab.run(at, &line, fault).progress.is_some());
                }
            }
            let world = &mut *lab.world.borrow_mut();
            // A failure ends a window, and only a member's link can be seen to fail.
            world.window.take_if(|_| event < 5);
            world
                .machines
                .iter_mut()
                .filter(|it| it.cmand.is_none())
                .for_each(|it| it.dead_link = None);
        }
    }
    assert!(successes > 150, "{successes}");
}
