//! Simulated threads. Blocking code runs on a coroutine, which is suspended wherever a real thread would wait.
//!
//! All coroutines share the thread of their run. Code that waits while it holds a lock can therefore hang the run.

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

const STACK_BYTES: usize = 8 << 20;

thread_local! {
    /// The running coroutine, and the waker of its task.
    static CURRENT: RefCell<Option<(*const Yielder<Waker, ()>, Waker)>> = const { RefCell::new(None) };
    /// Unused stacks. Mapping a new one costs more than most work.
    static STACKS: RefCell<Vec<DefaultStack>> = const { RefCell::new(Vec::new()) };
}

/// Assigns its value to `CURRENT` on drop, also when a coroutine is unwound.
struct Restore(Option<(*const Yielder<Waker, ()>, Waker)>);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

/// Runs `work`, which may call [`complete`]. Dropping the future unwinds the work.
pub async fn blocking<T: 'static>(work: impl FnOnce() -> T + 'static) -> T {
    let new_stack = || DefaultStack::new(STACK_BYTES).expect("cannot map a stack");
    let stack = STACKS.with_borrow_mut(Vec::pop).unwrap_or_else(new_stack);
    let mut coroutine = Coroutine::with_stack(stack, |yielder, waker| {
        let _clear = Restore(None);
        CURRENT.set(Some((yielder, waker)));
        work()
    });
    let output = poll_fn(|context| match coroutine.resume(context.waker().clone()) {
        CoroutineResult::Yield(()) => Poll::Pending,
        CoroutineResult::Return(output) => Poll::Ready(output),
    })
    .await;
    STACKS.with_borrow_mut(|stacks| stacks.push(coroutine.into_stack()));
    output
}

/// Suspends the calling work until `future` completes.
pub fn complete(mut future: Pin<&mut dyn Future<Output = ()>>) {
    // A ranged read of the bucket is answered at once, and may come from a chore or a check.
    if CURRENT.with_borrow(Option::is_none)
        && future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
    {
        return;
    }
    loop {
        let (yielder, waker) = CURRENT.with_borrow(Clone::clone).expect("BUG: a task blocks");
        if future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return;
        }
        let mut restore = Restore(CURRENT.take());
        #[expect(
            unsafe_code,
            reason = "`CURRENT` is set only while its coroutine runs, and the yielder lives as long"
        )]
        let waker = unsafe { &*yielder }.suspend(());
        restore.0 = Some((yielder, waker));
    }
}
