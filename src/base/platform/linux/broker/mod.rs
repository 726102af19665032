//! The broker: a thread outside the sandbox that answers the system calls which a seccomp filter
//! cannot judge by itself.
//!
//! [`processes`] keeps signals and [`sockets`] connections within the attempt, and [`files`] gives
//! it a `/dev/shm` of its own.
//!
//! A program can change its memory after the broker has read it. So the broker either decides from
//! a call's registers alone, or leaves the decision to Landlock, or performs the call itself.

mod files;
mod processes;
mod shells;
mod sockets;

use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::PathBuf,
    process::{Child, Command},
    sync::{Arc, OnceLock, mpsc::sync_channel},
    thread::{self, JoinHandle},
};

use rustix::{fs::OFlags, io::Errno, thread::set_no_new_privs};
use seccompiler::{BackendError, SeccompAction, SeccompCmpOp::Eq};
use seccompy::{
    AddDescriptorOptions, FilterWithListenerFlags, ReceiveNotificationError, SeccompNotif,
    add_descriptor_to_target, check_validity, continue_syscall, fail_syscall, receive_notification,
    return_syscall, send_response, set_filter_with_listener,
};

use self::files::Files;
use super::{
    sandbox::CONFINES_SIGNALS,
    syscalls::{self, Rules, when, when_all},
};

/// The answer to a call that does not fail.
enum Reply {
    /// The kernel runs the call, under Landlock.
    Continue,
    /// The call does not run, and returns this.
    Return(i32),
}

/// A system call whose thread waits for the answer.
struct Call<'a> {
    listener: &'a OwnedFd,
    notification: SeccompNotif,
}

impl Call<'_> {
    fn number(&self) -> i64 {
        self.notification.data.nr.into()
    }

    /// An argument of the type `int`.
    fn int(&self, index: usize) -> i32 {
        self.notification.data.args[index] as i32
    }

    fn pointer(&self, index: usize) -> u64 {
        self.notification.data.args[index]
    }

    /// Whether the caller still waits for the answer. Otherwise its thread ID may have been reused.
    fn is_waiting(&self) -> bool {
        check_validity(self.listener.as_raw_fd(), &self.notification).unwrap_or(false)
    }

    fn proc_path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.notification.pid).into()
    }

    /// Opens one of the caller's files in `/proc`.
    fn proc_file(&self, name: &str) -> Option<File> {
        File::open(self.proc_path(name))
            .ok()
            .filter(|_| self.is_waiting())
    }

    /// Gives the caller a descriptor of `file`, with this number or a free one.
    fn add_descriptor(
        &self,
        file: &impl AsRawFd,
        number: Option<i32>,
        flags: OFlags,
    ) -> Result<i32, Errno> {
        let options = AddDescriptorOptions {
            target_descriptor_number: number,
            set_descriptor_close_on_exec: flags.contains(OFlags::CLOEXEC),
            // Doing both in one step needs Linux 5.14.
            add_and_respond: false,
        };
        let listener = self.listener.as_raw_fd();
        add_descriptor_to_target(listener, &self.notification, file.as_raw_fd(), options)
            .map_err(|_| Errno::MFILE)
    }

    fn answer(self, reply: Result<Reply, Errno>) {
        let response = match reply {
            Ok(Reply::Continue) => continue_syscall(self.notification),
            Ok(Reply::Return(value)) => return_syscall(self.notification, value.into()),
            Err(errno) => fail_syscall(self.notification, errno.raw_os_error() as u16),
        };
        // The caller may have been killed meanwhile.
        let _ = send_response(self.listener.as_raw_fd(), response);
    }
}

/// The broker of one attempt. Dropping it ends its threads, and frees the attempt's shared memory.
#[derive(Default)]
pub struct Broker {
    stopped: Arc<OnceLock<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.stopped.set(());
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Starts `command`, which will enter a sandbox that also grants `read` and `write`, and its
/// broker. All descendants of the current process count as the attempt's, and so does its working
/// directory. Where [`check_broker`] fails, the sandbox denies what the broker would permit.
pub fn spawn_brokered(
    mut command: Command,
    landlock: u8,
    read: &[PathBuf],
    write: &[PathBuf],
) -> io::Result<(Child, Broker)> {
    let files = Files::new(read, write);
    let guarded = guarded(landlock).map_err(io::Error::other)?;
    let mut all = assisted(landlock, &files).map_err(io::Error::other)?;
    all.extend(guarded.clone());

    let mut broker = Broker::default();
    let (sender, receiver) = sync_channel(1);
    let stopped = broker.stopped.clone();
    broker.threads.push(thread::Builder::new().spawn(move || {
        if let Ok(listener) = receiver.recv() {
            serve(&listener, files, &stopped);
        }
    })?);

    let start = move || {
        match listen(all) {
            Ok(listener) => sender.send(listener).map_err(io::Error::other)?,
            Err(_) => syscalls::fail(guarded, libc::EPERM)
                .map_err(|error| io::Error::other(format!("the sandbox needs seccomp: {error}")))?,
        }
        command.spawn()
    };

    // This thread keeps the filter. Without a user of it, the broker would spin on newer kernels
    // and hang on older ones.
    let (report, started) = sync_channel(1);
    let stopped = broker.stopped.clone();
    broker.threads.push(thread::Builder::new().spawn(move || {
        let _ = report.send(start());
        stopped.wait();
        // A call without effect, which wakes the broker.
        let _ = std::fs::remove_file("");
    })?);

    let child = started.recv().map_err(io::Error::other)??;
    Ok((child, broker))
}

/// The calls that nothing but the broker confines.
fn guarded(landlock: u8) -> Result<Rules, BackendError> {
    let mut rules = processes::rules(landlock)?;
    rules.extend(sockets::CALLS.map(|call| (call, Vec::new())));
    rules.insert(
        libc::SYS_utimensat,
        vec![when_all(&syscalls::TOUCHES_PATH)?],
    );
    Ok(rules)
}

/// The calls that are safe without the broker, and work better with it.
fn assisted(landlock: u8, files: &Files) -> Result<Rules, BackendError> {
    let mut rules = files.rules()?;
    if landlock < CONFINES_SIGNALS {
        rules.insert(libc::SYS_rt_sigaction, vec![when(0, Eq, libc::SIGCHLD)?]);
    }
    Ok(rules)
}

/// Fails if no broker can run. A process has one at most, and some container managers bring their
/// own.
pub fn check_broker() -> io::Result<()> {
    on_own_thread(|| listen([(libc::SYS_kill, Vec::new())].into()).map(drop))
}

/// Runs `work` on a new thread, because a seccomp filter or Landlock ruleset stays on the thread
/// that installs it, and on the processes which that thread starts.
fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let joined = thread::Builder::new().spawn_scoped(scope, work)?.join();
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Sends this thread's calls that match `rules` to the returned listener.
fn listen(rules: Rules) -> io::Result<OwnedFd> {
    // seccompiler has no action that notifies, so another one stands in for it.
    let compiled = syscalls::compile(rules, SeccompAction::Trap).map_err(io::Error::other)?;
    let convert = |seccompiler::sock_filter { code, jt, jf, k }| {
        let notifies = u32::from(code) == libc::BPF_RET && k == libc::SECCOMP_RET_TRAP;
        libc::sock_filter {
            code,
            jt,
            jf,
            k: if notifies {
                libc::SECCOMP_RET_USER_NOTIF
            } else {
                k
            },
        }
    };
    let filter: Vec<_> = compiled.into_iter().map(convert).collect();

    // From Linux 5.19 on, signals need not interrupt a call that the broker has received.
    let install = |ignore_non_fatal_signals| {
        set_filter_with_listener(
            FilterWithListenerFlags {
                ignore_non_fatal_signals,
                ..Default::default()
            },
            &filter,
        )
    };
    set_no_new_privs(true)?;
    install(true)
        .or_else(|_| install(false))
        .map_err(io::Error::other)
}

/// Answers calls. Once the listener is closed, they fail with `ENOSYS`.
fn serve(listener: &OwnedFd, mut files: Files, stopped: &OnceLock<()>) {
    while stopped.get().is_none() {
        let call = match receive_notification(listener.as_raw_fd()) {
            Ok(notification) => Call {
                listener,
                notification,
            },
            Err(
                ReceiveNotificationError::Unknown(libc::EINTR)
                | ReceiveNotificationError::Interrupted,
            ) => continue,
            Err(_) => return,
        };

        let reply = match call.number() {
            libc::SYS_rt_sigaction => {
                shells::add_restart(&call);
                Ok(Reply::Continue)
            }
            number if sockets::CALLS.contains(&number) => sockets::answer(&call),
            _ => files
                .answer(&call)
                .unwrap_or_else(|| processes::answer(&call)),
        };
        call.answer(reply);
    }
}
