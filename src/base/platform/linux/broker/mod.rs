//! The broker: a thread outside the sandbox that answers the system calls which a seccomp filter cannot judge by itself.
//!
//! [`processes`] keeps signals within the attempt, and [`files`] gives the attempt a `/dev/shm` of its own.
//!
//! A program can change its memory after the broker has read it. So a call is permitted only on the strength of its
//! registers, or passed on to Landlock, and the broker opens no path of the program's choice.

mod files;
mod processes;

use std::{
    fs::File,
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::PathBuf,
    process::{Child, Command},
    sync::mpsc::sync_channel,
    thread,
};

use rustix::{io::Errno, thread::set_no_new_privs};
use seccompiler::SeccompAction;
use seccompy::{
    AddDescriptorOptions, FilterWithListenerFlags, ReceiveNotificationError, SeccompNotif, add_descriptor_to_target,
    check_validity, continue_syscall, fail_syscall, receive_notification, return_syscall, send_response,
    set_filter_with_listener,
};

use self::files::Files;
use super::syscalls::{self, Rules};

/// The answer to a call that does not fail.
enum Reply {
    /// The kernel runs the call, under Landlock.
    Continue,
    /// The call returns 0.
    Done,
    /// The call returns a descriptor of this file.
    Opened { file: File, close_on_exec: bool },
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

    /// Opens one of the caller's files in `/proc`.
    fn proc_file(&self, name: &str) -> Option<File> {
        let file = File::open(format!("/proc/{}/{name}", self.notification.pid)).ok()?;
        // Otherwise the ID may be another thread's by now.
        check_validity(self.listener.as_raw_fd(), &self.notification).ok()?.then_some(file)
    }

    fn answer(self, reply: Result<Reply, Errno>) {
        let listener = self.listener.as_raw_fd();
        let response = match reply {
            Ok(Reply::Continue) => continue_syscall(self.notification),
            Ok(Reply::Done) => return_syscall(self.notification, 0),
            Ok(Reply::Opened { file, close_on_exec }) => {
                let options =
                    AddDescriptorOptions { set_descriptor_close_on_exec: close_on_exec, ..Default::default() };
                match add_descriptor_to_target(listener, &self.notification, file.as_raw_fd(), options) {
                    Ok(descriptor) => return_syscall(self.notification, descriptor.into()),
                    Err(_) => fail_syscall(self.notification, libc::EMFILE as u16),
                }
            }
            Err(errno) => fail_syscall(self.notification, errno.raw_os_error() as u16),
        };
        // The caller may have been killed meanwhile.
        let _ = send_response(listener, response);
    }
}

/// Starts the process that will enter a sandbox with these further paths, and its broker. All descendants of this process
/// count as the attempt's. Where [`check_broker`] fails, calls on other processes and on `/dev/shm` are denied.
pub(crate) fn spawn_brokered(
    command: &mut Command,
    landlock: u8,
    read: &[PathBuf],
    write: &[PathBuf],
) -> io::Result<Child> {
    let files = Files::new(read, write);
    let on_processes = processes::rules(landlock).map_err(io::Error::other)?;
    let mut all = files.rules().map_err(io::Error::other)?;
    all.extend(on_processes.clone());

    let (sender, receiver) = sync_channel(1);
    thread::Builder::new().spawn(move || receiver.recv().map(|listener| serve(&listener, files)))?;

    on_own_thread(move || {
        match listen(all) {
            Ok(listener) => sender.send(listener).map_err(io::Error::other)?,
            Err(_) => syscalls::fail(on_processes, libc::EPERM)
                .map_err(|error| io::Error::other(format!("the sandbox needs seccomp: {error}")))?,
        }
        command.spawn()
    })
}

/// Fails if no broker can run. A process has one at most, and some container managers bring their own.
pub(crate) fn check_broker() -> io::Result<()> {
    on_own_thread(|| listen([(libc::SYS_kill, Vec::new())].into()).map(drop))
}

/// A filter stays on the thread that installs it, and on the processes which that thread starts.
fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let ended = thread::Builder::new().spawn_scoped(scope, work)?.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Sends this thread's calls that match `rules` to the returned listener.
fn listen(rules: Rules) -> io::Result<OwnedFd> {
    // seccompiler has no action that notifies, so another one stands in for it.
    let compiled = syscalls::compile(rules, SeccompAction::Trap).map_err(io::Error::other)?;
    let convert = |seccompiler::sock_filter { code, jt, jf, k }| {
        let notifies = u32::from(code) == libc::BPF_RET && k == libc::SECCOMP_RET_TRAP;
        libc::sock_filter { code, jt, jf, k: if notifies { libc::SECCOMP_RET_USER_NOTIF } else { k } }
    };
    let filter: Vec<_> = compiled.into_iter().map(convert).collect();

    // From Linux 5.19 on, signals need not interrupt a call that the broker has received.
    let install = |ignore_non_fatal_signals| {
        set_filter_with_listener(FilterWithListenerFlags { ignore_non_fatal_signals, ..Default::default() }, &filter)
    };
    set_no_new_privs(true)?;
    install(true).or_else(|_| install(false)).map_err(io::Error::other)
}

/// Answers calls. Once the listener is closed, they fail with `ENOSYS`.
fn serve(listener: &OwnedFd, mut files: Files) {
    loop {
        let call = match receive_notification(listener.as_raw_fd()) {
            Ok(notification) => Call { listener, notification },
            Err(ReceiveNotificationError::Unknown(libc::EINTR)) => continue,
            // Newer kernels also answer so, and at once, when no process has the filter any more.
            Err(ReceiveNotificationError::Interrupted) if processes::has_children() => continue,
            Err(_) => return,
        };
        let reply = files.answer(&call).unwrap_or_else(|| processes::answer(&call));
        call.answer(reply);
    }
}
