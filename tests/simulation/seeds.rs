//! Runs whose cluster, faults and calls come from a seed.

use std::{env, sync::Mutex, thread, time::Duration};

use futures::future::join_all;
use tokio::task::spawn_local;

use crate::{
    aims,
    chance::Chance,
    checks::{ending, health, tasks},
    clients::{self, registers, work},
    faults,
    plan::Plan,
    runner,
    world::{self, World},
};

/// In a child process, runs its seed for `minutes` and does not return.
fn run_if_child(minutes: u64) {
    let Some((seed, folder)) = runner::child() else {
        return;
    };

    let mut chance = Chance::new(seed);
    let plan = Plan::choose(&mut chance, Duration::from_secs(minutes * 60));
    world::simulate(seed, plan, folder, async move |world| {
        live(world, chance).await
    });
}

async fn live(world: &'static World, mut chance: Chance) {
    let mut actors = vec![
        spawn_local(registers::run(world, chance.fork())),
        spawn_local(registers::run(world, chance.fork())),
        spawn_local(health::run(world, chance.fork())),
        spawn_local(tasks::run(world, chance.fork())),
    ];
    for _ in 0..world.plan.users {
        actors.push(spawn_local(clients::run(world, chance.fork())));
    }
    for _ in 0..world.plan.concurrent_faults {
        actors.push(spawn_local(faults::run(world, chance.fork())));
    }
    if world.plan.aims_faults {
        actors.push(spawn_local(aims::run(world, chance.fork())));
    }
    actors.push(spawn_local(work::run(world, chance.fork())));

    tokio::time::sleep(world.plan.duration).await;
    note!("the faults and calls end");
    world.closing.cancel();
    join_all(actors).await;

    ending::check(world, &mut chance).await;
}

/// Runs the seeds, `jobs` at a time, and fails if any does.
fn run_all(seeds: Vec<u64>, jobs: usize) {
    let test = runner::test_name();
    let seeds = Mutex::new(seeds.into_iter());
    let failures = Mutex::new(Vec::new());

    let next_seed = || seeds.lock().unwrap().next();
    thread::scope(|scope| {
        for job in 0..jobs {
            let failures = &failures;
            let test = &test;
            scope.spawn(move || {
                if jobs > 1 {
                    runner::take_core(job);
                }
                while let Some(seed) = next_seed() {
                    let failure = runner::run(test, seed).err();
                    failures.lock().unwrap().extend(failure);
                }
            });
        }
    });

    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_seed_passes() {
    run_if_child(2);
    run_all(vec![2], 1);
}

#[test]
fn a_seed_repeats_exactly() {
    run_if_child(1);

    let test = runner::test_name();
    let [first, second] = [11, 11].map(|seed| runner::run(&test, seed).unwrap());
    assert_eq!(first, second);
}

/// `SEEDS` is a list such as `1-20,73`. `MINUTES` is ten by default, and `JOBS` the number of cores.
#[test]
#[ignore = "the stage `simulation` of .ci/run runs it"]
fn chosen_seeds_pass() {
    let number = |name| {
        env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().expect(name))
    };
    run_if_child(number("MINUTES").unwrap_or(10));

    let ranges = env::var("SEEDS").unwrap_or("1-4".into());
    let seeds = ranges.split(',').flat_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse::<u64>().expect("a seed")..=last.parse().expect("a seed")
    });

    let cores = thread::available_parallelism().map_or(1, usize::from);
    run_all(
        seeds.collect(),
        number("JOBS").map_or(cores, |jobs| jobs as usize),
    );
}
