//! Finds and seeds the random generators that `std` and tokio keep for each thread. Neither offers a stable way to set them.

use super::slice_at;
use core::ffi::{c_int, c_void};
use core::{mem, ptr};

/// Returns the program's thread-local variables on this thread, as aligned words.
fn thread_locals<Word>() -> impl Iterator<Item = *mut Word> {
    unsafe extern "C" fn read_first(object: *mut libc::dl_phdr_info, _: usize, block: *mut c_void) -> c_int {
        // SAFETY: The C library describes a loaded object, of which the program is the first. `block` is the tuple below.
        unsafe {
            let headers = slice_at((*object).dlpi_phdr, (*object).dlpi_phnum.into());
            let size = headers
                .iter()
                .find(|header| header.p_type == libc::PT_TLS)
                .map_or(0, |header| header.p_memsz);
            block.cast::<(*mut c_void, usize)>().write(((*object).dlpi_tls_data, size as usize));
        }
        1
    }
    let mut block: (*mut c_void, usize) = (ptr::null_mut(), 0);
    // SAFETY: The callback has the documented signature, and `block` outlives the call.
    unsafe { libc::dl_iterate_phdr(Some(read_first), (&raw mut block).cast()) };
    let (start, size) = block;
    let offsets = (0..=size.saturating_sub(size_of::<Word>())).step_by(align_of::<Word>());
    offsets
        .map(move |offset| start.wrapping_byte_add(offset).cast::<Word>())
        .filter(move |word| !start.is_null() && word.is_aligned())
}

/// The keys from which `RandomState::new` derives those of each `HashMap` on this thread. `std` draws them once for each thread.
pub(crate) struct HashKeys(*mut [u64; 2]);

impl HashKeys {
    /// Finds the variable by its value, which is that of the latest `RandomState` with the first key increased. Those are 128 random bits.
    #[allow(clippy::disallowed_types, reason = "it makes the type deterministic")]
    pub(crate) fn find() -> Option<Self> {
        // SAFETY: The type consists of two integers, and the compiler checks its size.
        let [first, second] =
            unsafe { mem::transmute::<std::hash::RandomState, [u64; 2]>(std::hash::RandomState::new()) };
        // SAFETY: The words lie within this thread's own block.
        thread_locals::<[u64; 2]>()
            .find(|word| unsafe { word.read_volatile() } == [first.wrapping_add(1), second])
            .map(Self)
    }

    pub(crate) fn set(&self, keys: [u64; 2]) {
        // SAFETY: The variable is a `Cell` of two integers. This type is not `Send`, so the variable belongs to this thread.
        unsafe { self.0.write_volatile(keys) };
    }
}

/// The state of the generator that tokio's `select!` and `watch` use on this thread. tokio mixes a counter of the whole process into it.
#[derive(Clone, Copy)]
pub(crate) struct TokioState(*mut [u32; 2]);

impl TokioState {
    /// Finds the variable by the step of xorshift that `draw` makes it take.
    pub(crate) fn find(draw: fn()) -> Option<Self> {
        let step = |[one, two]: [u32; 2]| {
            let shifted = one ^ one << 17;
            [two, shifted ^ two ^ shifted >> 7 ^ two >> 16]
        };
        // SAFETY: The words lie within this thread's own block.
        let read = |word: *mut [u32; 2]| unsafe { word.read_volatile() };
        draw();
        let before = thread_locals().map(|word| (word, read(word))).filter(|(_, old)| *old != [0; 2]);
        let before = Vec::from_iter(before);
        draw();
        before.into_iter().find(|(word, old)| read(*word) == step(*old)).map(|(word, _)| Self(word))
    }

    pub(crate) fn set(self, bits: u64) {
        // SAFETY: The variable is a pair of integers. This type is not `Send`, so the variable belongs to this thread.
        unsafe { self.0.write_volatile([bits as u32, (bits >> 32) as u32 | 1]) };
    }
}
