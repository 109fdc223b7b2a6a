//! A simulated thread's stack and thread-local variables.
//!
//! All simulated threads share one real thread, so that `fork` copies a whole running deployment. On x86-64, code finds
//! its thread-local variables just below the address in the FS register, so each fiber gets a block with that layout.

use std::arch::asm;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::LazyLock;
use std::{ptr, slice};

use almandine_cluster::planted::PLANTED;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};

const STACK_BYTES: usize = 2 << 20;
/// Space for glibc's thread control block, which lies above the variables.
const CONTROL_BYTES: usize = 4096;
/// Its first part is copied. The values of `pthread_setspecific` follow, and start as zeros.
const CONTROL_HEADER_BYTES: usize = 0x300;
const ALIGNMENT: usize = 128;

thread_local! {
    static YIELDER: Cell<*const Yielder<(), ()>> = const { Cell::new(ptr::null()) };
}

/// The initial contents of a block, and the position of the thread pointer in it.
static TEMPLATE: LazyLock<(Vec<u8>, usize)> = LazyLock::new(template);

pub(super) struct Fiber {
    coroutine: Coroutine<(), (), ()>,
    _block: Vec<u8>,
    thread_pointer: usize,
}

impl Fiber {
    /// The first call must come from the real thread.
    pub(super) fn new(body: impl FnOnce() + 'static) -> Fiber {
        let (template, position) = &*TEMPLATE;
        let mut block = vec![0_u8; position + CONTROL_BYTES + ALIGNMENT];
        let start = block[*position..].as_ptr().align_offset(ALIGNMENT);
        block[start..][..template.len()].copy_from_slice(template);
        let control = &mut block[start + position..];
        let thread_pointer = control.as_mut_ptr().expose_provenance();
        // The ABI requires the first word to point to itself.
        control[..8].copy_from_slice(&thread_pointer.to_ne_bytes());
        let stack = DefaultStack::new(STACK_BYTES).expect("memory for a stack");
        let bug = PLANTED.get();
        let coroutine = Coroutine::with_stack(stack, move |yielder, ()| {
            YIELDER.set(yielder);
            PLANTED.set(bug);
            body();
        });
        Fiber {
            coroutine,
            _block: block,
            thread_pointer,
        }
    }

    /// Runs the fiber until it suspends. Returns whether it has finished instead.
    #[inline(never)]
    pub(super) fn resume(&mut self) -> bool {
        let own = thread_pointer();
        // SAFETY: the block outlives the call, and this function uses no thread-local variable.
        unsafe { set_thread_pointer(self.thread_pointer) };
        let result = self.coroutine.resume(());
        // SAFETY: it is the caller's block.
        unsafe { set_thread_pointer(own) };
        result == CoroutineResult::Return(())
    }
}

/// Returns from [`Fiber::resume`].
pub(super) fn suspend() {
    // SAFETY: the yielder lives on the fiber's stack for as long as the fiber runs.
    unsafe { YIELDER.get().as_ref() }
        .expect("a fiber is running")
        .suspend(());
}

fn thread_pointer() -> usize {
    let pointer;
    // SAFETY: the ABI keeps the thread pointer at this address.
    unsafe { asm!("mov {}, fs:0", out(reg) pointer, options(nostack, readonly)) };
    pointer
}

/// # Safety
/// `pointer` must belong to a block with the layout of [`TEMPLATE`].
unsafe fn set_thread_pointer(pointer: usize) {
    const HWCAP2_FSGSBASE: u64 = 2;
    const ARCH_SET_FS: usize = 0x1002;
    // SAFETY: both ways change only the register. The instruction is faster, and needs Linux 5.9.
    unsafe {
        if libc::getauxval(libc::AT_HWCAP2) & HWCAP2_FSGSBASE != 0 {
            asm!("wrfsbase {}", in(reg) pointer, options(nostack));
        } else {
            asm!("syscall", inout("rax") libc::SYS_arch_prctl => _, in("rdi") ARCH_SET_FS, in("rsi") pointer,
                out("rcx") _, out("r11") _, options(nostack));
        }
    }
}

/// The thread-local variables of the program or of a shared library, in the real thread.
struct Segment {
    address: usize,
    length: usize,
    initial: &'static [u8],
}

unsafe extern "C" fn add_segment(
    module: *mut libc::dl_phdr_info,
    _: usize,
    segments: *mut c_void,
) -> c_int {
    // SAFETY: the loader describes a module that stays mapped, and `template` passes its list.
    unsafe {
        let module = &*module;
        let headers = slice::from_raw_parts(module.dlpi_phdr, module.dlpi_phnum.into());
        if let Some(header) = headers.iter().find(|header| header.p_type == libc::PT_TLS)
            && !module.dlpi_tls_data.is_null()
        {
            (*segments.cast::<Vec<Segment>>()).push(Segment {
                address: module.dlpi_tls_data.addr(),
                length: header.p_memsz as usize,
                initial: slice::from_raw_parts(
                    (module.dlpi_addr + header.p_vaddr) as *const u8,
                    header.p_filesz as usize,
                ),
            });
        }
    }
    0
}

/// The program's variables start fresh. Those of libc keep their values, because to it there is only one thread.
fn template() -> (Vec<u8>, usize) {
    let mut segments = Vec::<Segment>::new();
    // SAFETY: the callback expects this list.
    unsafe { libc::dl_iterate_phdr(Some(add_segment), (&raw mut segments).cast()) };
    let lowest = segments
        .iter()
        .map(|segment| segment.address)
        .min()
        .expect("the program has thread-local variables");
    let position = thread_pointer() - lowest;
    // SAFETY: the loader allocates the segments and the control block together.
    let mut bytes =
        unsafe { slice::from_raw_parts(lowest as *const u8, position + CONTROL_HEADER_BYTES) }
            .to_vec();
    let program = &segments[0];
    let variables = &mut bytes[program.address - lowest..][..program.length];
    variables.fill(0);
    variables[..program.initial.len()].copy_from_slice(program.initial);
    (bytes, position)
}
