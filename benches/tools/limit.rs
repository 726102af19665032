//! Measures the limits of this machine for file and network I/O, as a baseline for the node's
//! figures.
//!
//! `limit import FILE DIR` reads a file, sends it through a loopback socket, hashes it in pieces of
//! 256 KiB and writes it to a new file in DIR, all at the same time, and syncs that file;
//! `limit files DIR FOLDERS FILES BYTES` creates so many files in each of so many folders, one
//! after another; both print seconds. `limit syncs FILE COUNT` writes 500 bytes and syncs them,
//! each time after 2 ms of rest, and prints p50, p99 and the maximum in milliseconds. Driven by
//! `benches/content.sh` and `tasks.sh`.

use std::{
    fs::File,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::FileExt,
    path::Path,
    sync::mpsc::sync_channel,
    thread,
    time::{Duration, Instant},
};

use ring::digest::{SHA256, digest};

use crate::Fail;

const PIECE_BYTES: usize = 256 * 1024;
/// The capacity of the queue between two steps, in pieces.
const QUEUE: usize = 16;

pub fn run(arguments: &[&str]) -> Result<(), Fail> {
    if let ["syncs", file, count] = arguments {
        return syncs(Path::new(file), count.parse()?);
    }

    let begin = Instant::now();
    match arguments {
        ["import", file, dir] => import(Path::new(file), Path::new(dir))?,
        ["files", dir, folders, files, bytes] => create(
            Path::new(dir),
            folders.parse()?,
            files.parse()?,
            bytes.parse()?,
        )?,
        _ => {
            return Err(
                "usage: limit import FILE DIR | limit files DIR FOLDERS FILES BYTES | \
                 limit syncs FILE COUNT"
                    .into(),
            );
        }
    }

    println!("{:.3}", begin.elapsed().as_secs_f64());
    Ok(())
}

fn import(file: &Path, dir: &Path) -> Result<(), Fail> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let address = listener.local_addr()?;
    let mut source = File::open(file)?;
    let sender = thread::spawn(move || -> Result<(), Fail> {
        let mut socket = TcpStream::connect(address)?;
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            match source.read(&mut piece)? {
                0 => return Ok(()),
                n => socket.write_all(&piece[..n])?,
            }
        }
    });

    let (to_hash, hashing) = sync_channel::<Vec<u8>>(QUEUE);
    let (to_write, writing) = sync_channel::<Vec<u8>>(QUEUE);
    let hasher = thread::spawn(move || -> Result<(), Fail> {
        for piece in hashing {
            std::hint::black_box(digest(&SHA256, &piece));
            to_write.send(piece)?;
        }
        Ok(())
    });

    let mut target = File::create_new(dir.join("segment"))?;
    let writer = thread::spawn(move || -> Result<(), Fail> {
        for piece in writing {
            target.write_all(&piece)?;
        }
        Ok(target.sync_data()?)
    });

    let (mut socket, _) = listener.accept()?;
    loop {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        let count = (&mut socket)
            .take(PIECE_BYTES as u64)
            .read_to_end(&mut piece)?;
        if count == 0 {
            break;
        }
        to_hash.send(piece)?;
    }

    drop(to_hash);
    for step in [sender, hasher, writer] {
        step.join().map_err(|_| "a step panicked")??;
    }
    Ok(())
}

fn syncs(file: &Path, count: usize) -> Result<(), Fail> {
    const BYTES: usize = 500;

    // Preallocated, so that a sync writes only the data.
    let file = File::create(file)?;
    file.write_all_at(&vec![0; count * BYTES], 0)?;
    file.sync_all()?;

    let mut times = Vec::with_capacity(count);
    for round in 0..count {
        thread::sleep(Duration::from_millis(2));
        let begin = Instant::now();
        file.write_all_at(&[1; BYTES], (round * BYTES) as u64)?;
        file.sync_data()?;
        times.push(begin.elapsed());
    }

    times.sort();
    let quantile_ms = |part: f64| {
        times[((times.len() - 1) as f64 * part).round() as usize].as_secs_f64() * 1000.0
    };
    println!(
        "disk sync p50 {:.2} p99 {:.2} max {:.2} n {count}",
        quantile_ms(0.5),
        quantile_ms(0.99),
        quantile_ms(1.0)
    );
    Ok(())
}

fn create(dir: &Path, folders: usize, files: usize, bytes: usize) -> Result<(), Fail> {
    let data = vec![0x5a; bytes];
    for folder in 0..folders {
        let folder = dir.join(format!("{folder:04}"));
        std::fs::create_dir_all(&folder)?;
        for file in 0..files {
            File::create_new(folder.join(format!("{file:06}")))?.write_all(&data)?;
        }
    }
    Ok(())
}
