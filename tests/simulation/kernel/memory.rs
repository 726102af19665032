//! An allocator whose addresses repeat from run to run. They matter because parking_lot decides by
//! a lock's address when to hand it over fairly.
//!
//! The scheduler gets the system's memory. It sorts waits by addresses, of which those on stacks
//! differ from run to run, and so do its allocations.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    ptr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::scheduler::{self, current};

/// A range of addresses that Linux leaves free, also on machines with 39 bits of them.
const START: usize = 0x20_0000_0000;
const END: usize = START + (32 << 30);
/// Larger allocations hold data, not locks.
const MAX_BYTES: usize = 16 << 10;
const SIZE_CLASSES: usize = MAX_BYTES.ilog2() as usize + 1;

/// Only the running thread of the simulation uses these.
static UNUSED_FROM: AtomicUsize = AtomicUsize::new(START);
/// For each power of two, the first free piece. Each begins with the address of the next, or 0.
static FREE: [AtomicUsize; SIZE_CLASSES] = [const { AtomicUsize::new(0) }; SIZE_CLASSES];

#[global_allocator]
static ALLOCATOR: Repeatable = Repeatable;

struct Repeatable;

/// Called before the simulation begins.
pub(super) fn reserve() {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags =
        libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_FIXED_NOREPLACE;
    // SAFETY: the flags forbid replacing another mapping.
    let mapped = unsafe { libc::mmap(START as *mut _, END - START, protection, flags, -1, 0) };
    assert_eq!(mapped as usize, START, "the system refuses the memory");
}

fn piece_bytes(layout: Layout) -> usize {
    let bytes = layout.size().max(layout.align()).max(16);
    bytes.next_power_of_two()
}

// SAFETY: a piece is aligned to its size, and is either in use or on one free list.
unsafe impl GlobalAlloc for Repeatable {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let bytes = piece_bytes(layout);
        if bytes > MAX_BYTES || current().is_none() || scheduler::is_locked() {
            return unsafe { System.alloc(layout) };
        }

        let free = &FREE[bytes.ilog2() as usize];
        let piece = free.load(Relaxed);
        if piece != 0 {
            free.store(unsafe { *(piece as *const usize) }, Relaxed);
            return piece as *mut u8;
        }

        let piece = UNUSED_FROM.load(Relaxed).next_multiple_of(bytes);
        UNUSED_FROM.store(piece + bytes, Relaxed);
        if piece + bytes > END {
            ptr::null_mut()
        } else {
            piece as *mut u8
        }
    }

    unsafe fn dealloc(&self, piece: *mut u8, layout: Layout) {
        if !(START..END).contains(&(piece as usize)) {
            return unsafe { System.dealloc(piece, layout) };
        }

        // A thread that has left the simulation runs beside it, so it leaks its last pieces.
        if current().is_some() {
            let free = &FREE[piece_bytes(layout).ilog2() as usize];
            unsafe { *piece.cast::<usize>() = free.load(Relaxed) };
            free.store(piece as usize, Relaxed);
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // The system does not touch large zeroed memory.
        if piece_bytes(layout) > MAX_BYTES {
            return unsafe { System.alloc_zeroed(layout) };
        }

        let piece = unsafe { self.alloc(layout) };
        if !piece.is_null() {
            unsafe { piece.write_bytes(0, layout.size()) };
        }
        piece
    }
}
