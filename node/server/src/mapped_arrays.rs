//! The program's allocator: the system's, except that large arrays get mappings of their own.
//!
//! openraft reserves about 2 MiB of queues for each replica, and leaves much of that untouched. In the heap, huge pages and reused
//! pages make all of it resident. Byte buffers stay in the heap, because they are filled at once and come with every request.

#![allow(unsafe_code)] // an allocator has no safe interface

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr;

const MAPPED_FROM: usize = 128 << 10;
/// The least alignment of a mapping.
const PAGE_BYTES: usize = 4096;

pub(crate) struct MappedArrays;

const fn is_mapped(size: usize, align: usize) -> bool {
    size >= MAPPED_FROM && align > 1 && align <= PAGE_BYTES
}

/// Returns zeroed pages, or null.
fn map(size: usize) -> *mut u8 {
    let (protection, flags) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
    // SAFETY: an anonymous mapping at an address of the kernel's choice overlaps nothing.
    let pages = unsafe { libc::mmap(ptr::null_mut(), size, protection, flags, -1, 0) };
    if pages == libc::MAP_FAILED { ptr::null_mut() } else { pages.cast() }
}

// SAFETY: the layout alone decides where a block comes from, and a block is freed or resized with its own layout.
unsafe impl GlobalAlloc for MappedArrays {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout.size(), layout.align()) {
            return map(layout.size());
        }
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout.size(), layout.align()) {
            return map(layout.size());
        }
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if is_mapped(layout.size(), layout.align()) {
            // SAFETY: `map` returned this block for this size.
            unsafe { libc::munmap(block.cast(), layout.size()) };
        } else {
            // SAFETY: `System` returned this block for this layout.
            unsafe { System.dealloc(block, layout) };
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if !is_mapped(layout.size().max(size), layout.align()) {
            // SAFETY: both layouts belong to `System`.
            return unsafe { System.realloc(block, layout, size) };
        }
        // SAFETY: the caller guarantees that the new layout is valid. The blocks are distinct, and both hold the copied bytes.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_keeps_its_contents_on_its_way_into_a_mapping_and_back() {
        let mut array = vec![7_u64; 100];
        array.resize(MAPPED_FROM, 8);
        assert_eq!(array.as_ptr().addr() % PAGE_BYTES, 0);
        array.truncate(101);
        array.shrink_to_fit();
        assert_eq!(array.iter().sum::<u64>(), 708);
    }
}
