//! Replaces functions of the C library in test programs. This module and its submodule have the crate's only unsafe code. Each
//! replacement asks the [sandbox](super), and calls the original unless a node's code runs on this thread.
//!
//! A function that is exported with `#[no_mangle]` would be linked into every program that depends on this crate. The symbols are
//! therefore defined by assembly within the generic function [`link`], which is compiled only into a program that runs a seeded test.
//!
//! A sanitizer defines some of these functions too, and the linker prefers those. Each of them jumps to the weak symbol
//! `__interceptor_NAME`, so `link` also overrides that symbol. The original is then the sanitizer's `___interceptor_NAME`.
//!
//! An allocator may call these functions, so they must not allocate unless they report something.
#![allow(unsafe_code)]

pub(super) mod generators;

use super::{Clock, visit};
use core::ffi::{CStr, c_char, c_int, c_long, c_uint, c_void};
use core::sync::atomic::{AtomicPtr, Ordering};
use core::time::Duration;
use core::{mem, ptr, slice};
use libc::{clockid_t, iovec, mode_t, timespec};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Every other argument is passed on unchanged.
type Opaque = *mut c_void;
type Path = *const c_char;

#[cfg(target_arch = "x86_64")]
macro_rules! jump {
    () => {
        "jmp {}"
    };
}

#[cfg(not(target_arch = "x86_64"))]
macro_rules! jump {
    () => {
        "b {}"
    };
}

/// The expression after each signature returns the function's result, or `None` to call the original.
macro_rules! replace {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty = $replacement:expr;)*) => {
        $(unsafe extern "C" fn $name($($argument: $kind),*) -> $result {
            unsafe extern "C" {
                #[link_name = concat!("ringwise_original_", stringify!($name))]
                static ORIGINAL: AtomicPtr<c_void>;
            }
            // SAFETY: The caller keeps the contract of the C function, so its pointers are valid. The original has this signature. On the
            // supported processors, integer arguments are passed alike to variadic and other functions.
            unsafe {
                $replacement.unwrap_or_else(|| {
                    let original = find_original(&ORIGINAL, concat!(stringify!($name), "\0"));
                    mem::transmute::<Opaque, unsafe extern "C" fn($($kind),*) -> $result>(original)($($argument),*)
                })
            }
        })*

        // Each variable caches the address of an original. It is null at first, unless the program has a sanitizer.
        core::arch::global_asm!($(
            concat!(".pushsection .data.ringwise_original_", stringify!($name), ", \"aw\", %progbits"),
            ".balign 8",
            concat!(".weak ringwise_original_", stringify!($name), ", ___interceptor_", stringify!($name)),
            concat!("ringwise_original_", stringify!($name), ": .quad ___interceptor_", stringify!($name)),
            ".popsection",
        )*);

        /// Links the replacements into the calling program. Call it only from generic functions, or the library would contain them.
        #[allow(named_asm_labels, clippy::extra_unused_type_parameters, reason = "the linker keeps one definition of each symbol")]
        #[inline(never)]
        pub fn link<T>() {
            if cfg!(all(target_env = "gnu", not(target_feature = "crt-static"))) {
                // SAFETY: The block executes nothing. It adds a function to another section, which jumps to one with the same signature.
                $(unsafe {
                    core::arch::asm!(
                        concat!(".ifndef ", stringify!($name)),
                        concat!(".pushsection .text.ringwise_interception, \"axG\", %progbits, __interceptor_", stringify!($name), ", comdat"),
                        ".balign 4",
                        concat!(".weak ", stringify!($name)),
                        concat!(".type ", stringify!($name), ", %function"),
                        concat!(".globl __interceptor_", stringify!($name)),
                        concat!(stringify!($name), ": __interceptor_", stringify!($name), ":"),
                        jump!(),
                        ".popsection",
                        ".endif",
                        sym $name,
                        options(nomem, nostack, preserves_flags),
                    );
                })*
            }
        }
    };
}

replace! {
    fn clock_gettime(id: clockid_t, time: *mut timespec) -> c_int = read_clock(id, time);
    fn nanosleep(time: *const timespec, rest: Opaque) -> c_int = sleep(libc::CLOCK_MONOTONIC, 0, time);
    fn clock_nanosleep(id: clockid_t, flags: c_int, time: *const timespec, rest: Opaque) -> c_int = sleep(id, flags, time);
    fn epoll_wait(set: c_int, events: Opaque, count: c_int, millis: c_int) -> c_int =
        super::guest::skip_wait(millis).then(|| libc::epoll_wait(set, events.cast(), count, 0));
    fn getrandom(bytes: *mut u8, length: usize, flags: c_uint) -> isize = fill(bytes, length);
    fn getentropy(bytes: *mut u8, length: usize) -> c_int = fill(bytes, length).map(|_| 0);
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long = raw_call(number, [a, b, c, d, e, f]);

    fn exit(status: c_int) -> () = super::report_exit(Some(status)).then(|| libc::_exit(super::FAILURE_STATUS));
    fn abort() -> () = { super::report_exit(None); None };

    fn open(path: Path, flags: c_int, mode: mode_t) -> c_int = open_file(path, flags);
    fn open64(path: Path, flags: c_int, mode: mode_t) -> c_int = open_file(path, flags);
    fn openat(at: c_int, path: Path, flags: c_int, mode: mode_t) -> c_int = open_file(path, flags);
    fn openat64(at: c_int, path: Path, flags: c_int, mode: mode_t) -> c_int = open_file(path, flags);
    fn mkdir(path: Path, mode: mode_t) -> c_int = change("creates the real directory", path);
    fn rmdir(path: Path) -> c_int = change("removes the real directory", path);
    fn unlink(path: Path) -> c_int = change("removes the real file", path);
    fn unlinkat(at: c_int, path: Path, flags: c_int) -> c_int = change("removes the real file", path);
    fn rename(from: Path, to: Path) -> c_int = change("renames the real file", from);
    fn linkat(at: c_int, from: Path, to_at: c_int, to: Path, flags: c_int) -> c_int = change("creates the real link", to);
    fn symlink(from: Path, to: Path) -> c_int = change("creates the real link", to);
    fn write(file: c_int, bytes: *const u8, length: usize) -> isize = write_to(file, &[iovec { iov_base: bytes as Opaque, iov_len: length }]);
    fn writev(file: c_int, parts: *const iovec, count: c_int) -> isize = write_to(file, slice_at(parts, count.max(0) as usize));
    fn pwrite64(file: c_int, bytes: Opaque, length: usize, offset: i64) -> isize = access(file).map(|_| -1);
    fn ftruncate64(file: c_int, length: i64) -> c_int = access(file);
    fn fsync(file: c_int) -> c_int = access(file);
    fn fdatasync(file: c_int) -> c_int = access(file);

    fn socket(domain: c_int, kind: c_int, protocol: c_int) -> c_int = refuse(|| format!("opens a real socket. {USE_NET}"));
    fn send(socket: c_int, bytes: Opaque, length: usize, flags: c_int) -> isize = access(socket).map(|_| -1);
    fn sendto(socket: c_int, bytes: Opaque, length: usize, flags: c_int, to: Opaque, size: c_uint) -> isize = access(socket).map(|_| -1);
    fn getaddrinfo(host: Path, service: Path, hints: Opaque, found: Opaque) -> c_int =
        refuse(|| format!("looks up a real host name. {USE_NET}")).map(|_| libc::EAI_SYSTEM);
    fn pthread_create(thread: Opaque, settings: Opaque, start: Opaque, argument: Opaque) -> c_int =
        refuse(|| "starts a real thread. Use `ringwise::spawn_blocking`".into()).map(|_| libc::EPERM);
    fn fork() -> c_int = refuse(|| STARTS_PROCESS.into());
    fn posix_spawnp(id: Opaque, path: Path, actions: Opaque, settings: Opaque, arguments: Opaque, variables: Opaque) -> c_int =
        refuse(|| STARTS_PROCESS.into()).map(|_| libc::EPERM);
}

const USE_FS: &str = "No power cut affects the real disk, so use `ringwise::fs` instead of `std::fs`";
const USE_NET: &str = "Use `ringwise::net`";
const STARTS_PROCESS: &str = "starts a real process. Replace it in the test";

unsafe fn find_original(cache: &AtomicPtr<c_void>, name: &str) -> Opaque {
    let mut original = cache.load(Ordering::Relaxed);
    if original.is_null() {
        // SAFETY: The caller ends the name with a zero byte.
        original = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) };
        cache.store(original, Ordering::Relaxed);
    }
    original
}

/// Unlike a Rust slice, an empty C array may be null.
unsafe fn slice_at<'a, T>(start: *const T, length: usize) -> &'a [T] {
    // SAFETY: The caller passes a valid array.
    if length == 0 { &[] } else { unsafe { slice::from_raw_parts(start, length) } }
}

fn clock_of(id: clockid_t) -> Option<Clock> {
    use libc::{CLOCK_BOOTTIME, CLOCK_MONOTONIC, CLOCK_MONOTONIC_COARSE, CLOCK_MONOTONIC_RAW};
    match id {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => Some(Clock::Wall),
        CLOCK_MONOTONIC | CLOCK_MONOTONIC_COARSE | CLOCK_MONOTONIC_RAW | CLOCK_BOOTTIME => {
            Some(Clock::Monotonic)
        }
        _ => None,
    }
}

fn to_duration(time: timespec) -> Duration {
    Duration::new(time.tv_sec.max(0) as u64, time.tv_nsec as u32)
}

fn to_timespec(time: Duration) -> timespec {
    timespec { tv_sec: time.as_secs().try_into().unwrap_or(i64::MAX), tv_nsec: time.subsec_nanos().into() }
}

unsafe fn read_clock(id: clockid_t, time: *mut timespec) -> Option<c_int> {
    let clock = clock_of(id)?;
    let now = visit(|visit| visit.read_clock(clock))?;
    // SAFETY: The caller passes a valid pointer.
    unsafe { time.write(to_timespec(now)) };
    Some(0)
}

unsafe fn sleep(id: clockid_t, flags: c_int, time: *const timespec) -> Option<c_int> {
    let clock = clock_of(id)?;
    visit(|visit| {
        let from = if flags & libc::TIMER_ABSTIME == 0 { Duration::ZERO } else { visit.read_clock(clock) };
        // SAFETY: The caller passes a valid pointer.
        visit.block(to_duration(unsafe { *time }).saturating_sub(from));
        0
    })
}

unsafe fn fill(bytes: *mut u8, length: usize) -> Option<isize> {
    // The crate `getrandom` makes an empty request once in each process, which must not use up a number.
    let mut rng = visit(|visit| (length > 0).then(|| visit.next_entropy()))??;
    // SAFETY: The caller passes a writable buffer, which is initialized before it becomes a slice.
    unsafe {
        bytes.write_bytes(0, length);
        rng.fill(slice::from_raw_parts_mut(bytes, length));
    }
    Some(length as isize)
}

unsafe fn raw_call(number: c_long, [a, b, c, d, e, f]: [usize; 6]) -> Option<c_long> {
    if number == libc::SYS_getrandom {
        // SAFETY: These are the arguments of getrandom(2).
        return unsafe { fill(a as *mut u8, b) }.map(|length| length as c_long);
    }
    if number != libc::SYS_futex
        || b as c_int & !libc::FUTEX_PRIVATE_FLAG != libc::FUTEX_WAIT_BITSET
        || d == 0
    {
        return None;
    }
    // The timed waits of `std::sync` have a deadline on the virtual clock, which the kernel does not know.
    let now = visit(|visit| visit.read_clock(Clock::Monotonic))?;
    // SAFETY: These are the arguments of futex(2), whose deadline is replaced by another valid one.
    let (timeout, result) = super::outside(|| unsafe {
        let timeout = to_duration(*(d as *const timespec)).saturating_sub(now);
        let mut real = to_timespec(Duration::ZERO);
        libc::clock_gettime(libc::CLOCK_MONOTONIC, &raw mut real);
        let deadline = to_timespec(to_duration(real).saturating_add(timeout));
        (timeout, libc::syscall(number, a, b, c, &raw const deadline, e, f))
    });
    if result < 0 && std::io::Error::last_os_error().raw_os_error() == Some(libc::ETIMEDOUT) {
        visit(|visit| visit.block(timeout));
    }
    Some(result)
}

fn refuse(describe: impl FnOnce() -> String) -> Option<c_int> {
    super::report_escape(describe).then(|| {
        // SAFETY: Each thread has its own `errno`.
        unsafe { *libc::__errno_location() = libc::EPERM };
        -1
    })
}

unsafe fn change(action: &str, path: Path) -> Option<c_int> {
    // SAFETY: The caller passes a C string.
    refuse(|| format!("{action} {:?}. {USE_FS}", unsafe { CStr::from_ptr(path) }))
}

unsafe fn open_file(path: Path, flags: c_int) -> Option<c_int> {
    if flags & (libc::O_WRONLY | libc::O_RDWR | libc::O_CREAT | libc::O_TRUNC) == 0 || path.is_null() {
        return None;
    }
    // SAFETY: The caller passes a C string.
    let name = unsafe { CStr::from_ptr(path) };
    if [c"/dev/null", c"/dev/stdout", c"/dev/stderr", c"/dev/tty"].contains(&name) {
        return None;
    }
    // SAFETY: As above.
    unsafe { change("writes to the real file", path) }
}

/// Refuses the use of a file or a socket that was opened before the run. Pipes, terminals and the standard streams are no escapes.
fn access(file: c_int) -> Option<c_int> {
    visit(|_| ()).filter(|()| file > libc::STDERR_FILENO)?;
    // SAFETY: `stat` consists of integers, and the pointer is valid during the call.
    let status = unsafe {
        let mut status: libc::stat = mem::zeroed();
        libc::fstat(file, &raw mut status);
        status
    };
    match status.st_mode & libc::S_IFMT {
        libc::S_IFREG | libc::S_IFDIR => refuse(|| format!("writes to or syncs a real file. {USE_FS}")),
        libc::S_IFSOCK => refuse(|| format!("writes to a real socket. {USE_NET}")),
        _ => None,
    }
}

unsafe fn write_to(file: c_int, parts: &[iovec]) -> Option<isize> {
    if !matches!(file, libc::STDOUT_FILENO | libc::STDERR_FILENO) {
        return access(file).map(|_| -1);
    }
    // SAFETY: The caller passes valid buffers.
    let parts = parts.iter().map(|part| unsafe { slice_at(part.iov_base.cast::<u8>(), part.iov_len) });
    super::capture_output(parts.clone()).then(|| parts.map(<[u8]>::len).sum::<usize>() as isize)
}

/// Ends the process at once. Unlike `std::process::exit`, it waits for no lock that a stuck thread may hold.
pub(super) fn end_process(status: c_int) -> ! {
    // SAFETY: The call has no preconditions.
    unsafe { libc::_exit(status) }
}

/// Calls `code` on a thread that `std` has not started. The test harness does not capture the output of that thread and of those that it
/// starts, so the output reaches [`write()`].
pub(crate) fn on_bare_thread<R: Send>(code: impl FnOnce() -> R + Send) -> R {
    extern "C" fn start(call: Opaque) -> Opaque {
        // SAFETY: The argument is the closure below, whose owner waits for this thread.
        unsafe { (*call.cast::<&mut (dyn FnMut() + Send)>())() };
        ptr::null_mut()
    }
    let (mut code, mut result) = (Some(code), None);
    let mut call: &mut (dyn FnMut() + Send) =
        &mut || result = code.take().map(|code| catch_unwind(AssertUnwindSafe(code)));
    let mut thread = 0;
    // SAFETY: The closure is `Send`, does not unwind, and outlives the thread, which is joined here.
    unsafe {
        let error = libc::pthread_create(&raw mut thread, ptr::null(), start, (&raw mut call).cast());
        assert!(error == 0, "cannot start a thread for the seed");
        libc::pthread_join(thread, ptr::null_mut());
    }
    result.expect("the thread has called the closure").unwrap_or_else(|panic| resume_unwind(panic))
}
