//! Replaces functions of the C library: the linker prefers the definitions of the executable.
//! Threads outside the simulation, such as the test harness, reach the real functions.
//!
//! Every function here has the contract of the C function of its name.

use std::{
    ffi::{CStr, c_char, c_int, c_long, c_uint, c_void},
    fs::File,
    mem,
    os::fd::{AsRawFd, RawFd},
    ptr, slice,
    sync::{
        OnceLock,
        atomic::{AtomicPtr, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use libc::{clockid_t, cpu_set_t, pthread_attr_t, pthread_key_t, pthread_t, timespec};

use super::scheduler::{self, Thread, current, now};

/// The monotonic clock at the start of the run. Code may subtract from an early reading.
const UPTIME: Duration = Duration::from_secs(1_000_000);
/// The cores that every machine seems to have.
const CORES: usize = 2;
/// What a spinning thread pays for each `sched_yield`, so that the one it waits for gets on.
const YIELD_TIME: Duration = Duration::from_micros(50);

/// The C library's own function of this name and type.
macro_rules! real {
    ($name:literal as $type:ty) => {{
        static FOUND: AtomicPtr<c_void> = AtomicPtr::new(ptr::null_mut());
        if FOUND.load(Relaxed).is_null() {
            FOUND.store(libc::dlsym(libc::RTLD_NEXT, $name.as_ptr()), Relaxed);
        }
        mem::transmute::<*mut c_void, $type>(FOUND.load(Relaxed))
    }};
}

fn fail(code: c_int) -> c_int {
    // SAFETY: the C library returns the address of this thread's `errno`.
    unsafe { *libc::__errno_location() = code };
    -1
}

fn duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

// Waiting

unsafe fn real_syscall(number: c_long, [a, b, c, d, e, f]: [usize; 6]) -> c_long {
    unsafe {
        real!(c"syscall" as unsafe extern "C" fn(c_long, ...) -> c_long)(number, a, b, c, d, e, f)
    }
}

fn real_futex(word: &AtomicU32, operation: c_int, value: u32) {
    let operation = (operation | libc::FUTEX_PRIVATE_FLAG) as usize;
    let arguments = [word.as_ptr() as usize, operation, value as usize, 0, 0, 0];
    // SAFETY: the word outlives the call.
    unsafe { real_syscall(libc::SYS_futex, arguments) };
}

pub(super) fn real_wait(word: &AtomicU32, expected: u32) {
    real_futex(word, libc::FUTEX_WAIT, expected);
}

pub(super) fn real_wake(word: &AtomicU32) {
    real_futex(word, libc::FUTEX_WAKE, 1);
}

/// The locks, condition variables and channels of Rust all wait through this. On Linux, variadic
/// integers are passed as fixed ones are.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    unsafe {
        match (current(), number) {
            (Some(thread), libc::SYS_futex) => {
                futex(thread, a, b as c_int, c as u32, d as *const timespec).into()
            }
            (Some(_), libc::SYS_getrandom) => getrandom(a as *mut c_void, b, 0) as c_long,
            _ => real_syscall(number, [a, b, c, d, e, f]),
        }
    }
}

unsafe fn futex(
    thread: &'static Thread,
    address: usize,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> c_int {
    let timeout = || unsafe { timeout.as_ref() }.map(duration);
    let deadline = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => return scheduler::wake(address, value as usize) as c_int,
        libc::FUTEX_WAIT => timeout().map(|timeout| now().saturating_add(timeout)),
        libc::FUTEX_WAIT_BITSET => timeout().map(|deadline| deadline.saturating_sub(UPTIME)),
        other => panic!("the futex operation {other} is not simulated"),
    };

    if unsafe { AtomicU32::from_ptr(address as *mut u32) }.load(Relaxed) != value {
        fail(libc::EAGAIN)
    } else if thread.wait(address, deadline) {
        0
    } else {
        fail(libc::ETIMEDOUT)
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    match unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left) } {
        0 => 0,
        code => fail(code),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    type Real = unsafe extern "C" fn(clockid_t, c_int, *const timespec, *mut timespec) -> c_int;
    let Some(thread) = current() else {
        return unsafe { real!(c"clock_nanosleep" as Real)(clock, flags, time, left) };
    };

    assert_eq!(flags, 0, "sleeping until a time is not simulated");
    thread.sleep(duration(unsafe { &*time }));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn sched_yield() -> c_int {
    let Some(thread) = current() else {
        return unsafe { real_syscall(libc::SYS_sched_yield, [0; 6]) } as c_int;
    };

    thread.sleep(YIELD_TIME);
    0
}

// Threads

type Main = extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    thread: &'static Thread,
    main: Main,
    argument: *mut c_void,
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    handle: *mut pthread_t,
    attributes: *const pthread_attr_t,
    main: Main,
    argument: *mut c_void,
) -> c_int {
    type Real =
        unsafe extern "C" fn(*mut pthread_t, *const pthread_attr_t, Main, *mut c_void) -> c_int;
    let create = unsafe { real!(c"pthread_create" as Real) };
    let Some(parent) = current() else {
        return unsafe { create(handle, attributes, main, argument) };
    };

    let thread = Thread::new(parent.process());
    let start = Box::into_raw(Box::new(Start {
        thread,
        main,
        argument,
    }));
    let code = unsafe { create(handle, attributes, run_thread, start.cast()) };
    assert_eq!(code, 0, "the system refuses another thread");
    thread.register(unsafe { *handle });
    0
}

extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    // The destructor of a key runs after those of `thread_local!`, which may still wake threads.
    static LAST: OnceLock<pthread_key_t> = OnceLock::new();
    extern "C" fn leave(_: *mut c_void) {
        scheduler::current_or_panic().leave();
    }

    // SAFETY: `pthread_create` passes a box, and gives up its ownership.
    let start = unsafe { Box::from_raw(start.cast::<Start>()) };
    start.thread.enter();

    // SAFETY: the key's value is never read; it only must not be null.
    unsafe {
        let key = LAST.get_or_init(|| {
            let mut key = 0;
            libc::pthread_key_create(&mut key, Some(leave));
            key
        });
        libc::pthread_setspecific(*key, ptr::dangling());
    }
    (start.main)(start.argument)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int {
    type Real = unsafe extern "C" fn(pthread_t, *mut *mut c_void) -> c_int;
    if let Some(thread) = current() {
        thread.join(handle);
    }
    unsafe { real!(c"pthread_join" as Real)(handle, result) }
}

/// sled and libp2p's timers start threads that then serve all members. Those must outlive the
/// member that happened to start them.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_setname_np(handle: pthread_t, name: *const c_char) -> c_int {
    type Real = unsafe extern "C" fn(pthread_t, *const c_char) -> c_int;
    let text = unsafe { CStr::from_ptr(name) }.to_bytes();
    if let Some(thread) = current()
        && (text.starts_with(b"sled-io") || text == b"futures-timer")
    {
        thread.move_to(scheduler::world());
    }
    unsafe { real!(c"pthread_setname_np" as Real)(handle, name) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn sched_getaffinity(pid: c_int, size: usize, set: *mut cpu_set_t) -> c_int {
    type Real = unsafe extern "C" fn(c_int, usize, *mut cpu_set_t) -> c_int;
    if current().is_none() {
        return unsafe { real!(c"sched_getaffinity" as Real)(pid, size, set) };
    }

    unsafe {
        ptr::write_bytes(set.cast::<u8>(), 0, size);
        (0..CORES).for_each(|core| libc::CPU_SET(core, &mut *set));
    }
    0
}

/// Switching threads is several times faster within one core.
pub(super) fn stay_on_this_core() {
    // SAFETY: an empty set is all zeros, and the call only reads it.
    unsafe {
        let mut set: cpu_set_t = mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu() as usize, &mut set);
        libc::sched_setaffinity(0, size_of_val(&set), &set);
    }
}

// Clocks and chance

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    type Real = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;
    let Some(thread) = current() else {
        return unsafe { real!(c"clock_gettime" as Real)(clock, time) };
    };

    thread.count_clock_read();
    let reading = match clock {
        libc::CLOCK_REALTIME => thread.process().machine.wall_clock(),
        _ => UPTIME + now(),
    };
    unsafe {
        (*time).tv_sec = reading.as_secs() as i64;
        (*time).tv_nsec = reading.subsec_nanos().into();
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if current().is_none() {
        let arguments = [buffer as usize, length, flags as usize, 0, 0, 0];
        return unsafe { real_syscall(libc::SYS_getrandom, arguments) } as isize;
    }

    // A call without a buffer only asks whether the function works.
    if length > 0 {
        for chunk in unsafe { slice::from_raw_parts_mut(buffer.cast::<u8>(), length) }.chunks_mut(8)
        {
            chunk.copy_from_slice(&scheduler::random().to_le_bytes()[..chunk.len()]);
        }
    }
    length as isize
}

// Files and sockets

/// Only takes its time: a simulated crash loses nothing that was written.
#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    let Some(thread) = current() else {
        let arguments = [descriptor as usize, 0, 0, 0, 0, 0];
        return unsafe { real_syscall(libc::SYS_fsync, arguments) } as c_int;
    };

    let machine = thread.process().machine;
    thread.sleep(Duration::from_nanos(machine.sync_ns.load(Relaxed)));
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    unsafe { fsync(descriptor) }
}

/// Hides the real machine's load, memory and control groups, which differ from run to run.
#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    type Real = unsafe extern "C" fn(*const c_char, c_int, ...) -> c_int;
    let text = unsafe { CStr::from_ptr(path) }.to_bytes();
    if current().is_some() && (text.starts_with(b"/proc/") || text.starts_with(b"/sys/")) {
        return fail(libc::ENOENT);
    }
    unsafe { real!(c"open64" as Real)(path, flags, mode) }
}

/// No member reaches a real network.
#[unsafe(no_mangle)]
unsafe extern "C" fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
    if current().is_some() {
        return fail(libc::EACCES);
    }

    let arguments = [domain as usize, kind as usize, protocol as usize, 0, 0, 0];
    unsafe { real_syscall(libc::SYS_socket, arguments) as c_int }
}

/// Closes the file behind a descriptor, and so unlocks it. The number stays taken, because the
/// memory of a killed process still has it.
pub(super) fn detach(descriptor: RawFd) {
    let null = File::options().read(true).write(true).open("/dev/null");
    // SAFETY: both descriptors are open, and stay so.
    unsafe { libc::dup2(null.unwrap().as_raw_fd(), descriptor) };
}
