//! Runs each simulation in a process of its own, since it replaces that process's threads and
//! clocks. The process is this executable again, with the same test.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use ipfs_kit_base::time;

/// Tells the child its seed and its folder.
const SEED: &str = "SIMULATION_CHILD_SEED";
const FOLDER: &str = "SIMULATION_CHILD_FOLDER";
/// The program that checks histories: `tests/rigs/porcupine`.
const PORCUPINE: &str = "PORCUPINE";
/// A child that has hung ends itself after this real time.
const TIME_LIMIT: Duration = Duration::from_secs(60 * 60);

/// In a child: its seed and folder.
pub fn child() -> Option<(u64, PathBuf)> {
    let seed = env::var(SEED).ok()?.parse().unwrap();
    // SAFETY: the call has no pointer.
    unsafe { libc::alarm(TIME_LIMIT.as_secs() as u32) };
    Some((seed, env::var_os(FOLDER)?.into()))
}

/// The name of the running test.
pub fn test_name() -> String {
    thread::current().name().unwrap().to_owned()
}

/// Gives this thread's children a core of their own. Each stays on the core where it starts, so
/// two might share one.
pub fn take_core(job: usize) {
    let allowed = sched_getaffinity(None).unwrap();
    let cores = (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core));

    let mut own = CpuSet::new();
    own.set(cores.cycle().nth(job).unwrap());
    sched_setaffinity(None, &own).unwrap();
}

/// Runs `test` as a child, and returns the last line of its output. The error has the violation,
/// and says where the whole output is.
pub fn run(test: &str, seed: u64) -> Result<String, String> {
    let folder = tempfile::tempdir_in(memory_folder()).unwrap();
    let log = log_file(test, seed);
    let output = fs::File::create(&log).unwrap();

    let began = time::now();
    let status = Command::new(env::current_exe().unwrap())
        .args([
            test,
            "--exact",
            "--include-ignored",
            "--nocapture",
            "--test-threads=2",
        ])
        .env(SEED, seed.to_string())
        .env(FOLDER, folder.path())
        .stdin(Stdio::null())
        .stderr(output.try_clone().unwrap())
        .stdout(output)
        .status()
        .unwrap();
    let seconds = (time::now() - began).as_secs_f32();

    let output = String::from_utf8_lossy(&fs::read(&log).unwrap()).into_owned();
    let last_line = output.lines().last().unwrap_or_default().to_owned();
    let verdict = match status.success() && last_line.contains("passed with") {
        true => check_history(folder.path(), &log),
        false => Err(format!("{last_line} ({status})")),
    };

    match verdict {
        Ok(()) => {
            println!("seed {seed}, {seconds:.0} s: {last_line}");
            Ok(last_line)
        }
        Err(reason) => {
            println!("seed {seed}, {seconds:.0} s: {reason}");
            Err(format!("seed {seed}: {reason}\n  see {}", log.display()))
        }
    }
}

/// Repos lie in memory, where no read depends on the page cache.
fn memory_folder() -> PathBuf {
    const NEEDED_BYTES: u64 = 4 << 30;
    let free = rustix::fs::statvfs("/dev/shm").map_or(0, |disk| disk.f_bavail * disk.f_frsize);
    if free > NEEDED_BYTES {
        "/dev/shm".into()
    } else {
        env::temp_dir()
    }
}

fn log_file(test: &str, seed: u64) -> PathBuf {
    let folder = env::temp_dir().join("ipfs-kit-simulation");
    fs::create_dir_all(&folder).unwrap();
    folder.join(format!("{}-{seed}.log", test.replace("::", "-")))
}

/// Keeps a history that fails beside the `log`.
fn check_history(folder: &Path, log: &Path) -> Result<(), String> {
    let history = folder.join("history.json");
    if !history.exists() {
        return Ok(());
    }
    let Some(porcupine) = env::var_os(PORCUPINE) else {
        println!("the history is not checked: {PORCUPINE} is not set");
        return Ok(());
    };

    let output = Command::new(porcupine).arg(&history).output().unwrap();
    if output.status.success() {
        return Ok(());
    }

    fs::copy(history, log.with_extension("json")).unwrap();
    Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}
