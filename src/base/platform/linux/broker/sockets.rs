//! Unix sockets in the attempt's folder, which Python's `multiprocessing` needs for its fork server
//! and its managers.
//!
//! Landlock does not confine `connect`, so the program's own call never runs. The broker binds or
//! connects a new socket, and puts it in the place of the program's.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::{ffi::OsStrExt, fs::FileExt},
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};
use socket2::{Domain, SockAddr, Socket, Type};

use super::{Call, Reply, on_own_thread};
use crate::platform::linux::{sandbox, short_path};

pub(super) const CALLS: [i64; 2] = [libc::SYS_bind, libc::SYS_connect];
/// How long the broker waits for a listener whose queue is full. It answers no other call
/// meanwhile.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn answer(call: &Call<'_>) -> Result<Reply, Errno> {
    let descriptor = call.int(0);
    let flags = flags(call, descriptor).ok_or(Errno::BADF)?;
    let path = address(call).ok_or(Errno::PERM)?;

    let open = || {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(flags.contains(OFlags::NONBLOCK))?;
        let result = if call.number() == libc::SYS_bind {
            bind(&socket, &path)
        } else {
            connect(&socket, &path)
        };
        result.map(|()| socket)
    };
    let socket = open().map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::INVAL))?;

    call.add_descriptor(&socket, Some(descriptor), flags)?;
    Ok(Reply::Return(0))
}

fn bind(socket: &Socket, path: &Path) -> io::Result<()> {
    // The program can change the links in the path at any time, so the kernel has to check it.
    on_own_thread(|| {
        sandbox::bind_only_in(Path::new(".")).map_err(io::Error::other)?;
        socket.bind(&SockAddr::unix(path)?)
    })
}

fn connect(socket: &Socket, path: &Path) -> io::Result<()> {
    // The path is resolved once, and the result is both checked and used.
    let target = File::from(rustix::fs::open(
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )?);
    let resolved = short_path(&target)?;
    if !fs::read_link(&resolved)?.starts_with(std::env::current_dir()?) {
        return Err(Errno::PERM.into());
    }

    socket.set_write_timeout(Some(CONNECT_TIMEOUT))?;
    socket.connect(&SockAddr::unix(resolved)?)?;
    socket.set_write_timeout(None)
}

/// The path in the call's address. Abstract addresses have none; every process of the machine could
/// reach them.
fn address(call: &Call<'_>) -> Option<PathBuf> {
    let mut buffer = [0; size_of::<libc::sockaddr_un>()];
    let bytes = buffer.get_mut(..usize::try_from(call.int(2)).ok()?)?;
    call.proc_file("mem")?
        .read_exact_at(bytes, call.pointer(1))
        .ok()?;

    let padded = bytes.strip_prefix(&(libc::AF_UNIX as u16).to_ne_bytes())?;
    let path = padded
        .split(|byte| *byte == 0)
        .next()
        .filter(|path| !path.is_empty())?;
    let cwd = fs::read_link(call.proc_path("cwd")).ok()?;
    Some(cwd.join(OsStr::from_bytes(path)))
}

/// The open flags of one of the caller's descriptors.
fn flags(call: &Call<'_>, descriptor: i32) -> Option<OFlags> {
    let info = io::read_to_string(call.proc_file(&format!("fdinfo/{descriptor}"))?).ok()?;
    let octal = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
    u32::from_str_radix(octal.trim(), 8)
        .ok()
        .map(OFlags::from_bits_retain)
}
