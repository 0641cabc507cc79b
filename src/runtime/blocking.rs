//! Runs work that blocks for long on separate threads: the commits of an install, a sync, or a read of old entries.
//!
//! Owns a few threads. Without them, a node that receives a large snapshot would stop responding during every commit
//! and sync. Created in `node/world.rs`; a simulation runs the work itself, in virtual time.

use std::fmt::Debug;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, mpsc};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinError;

/// Number of threads of a node for blocking work: two for syncs at the same time, one for short work, and one for searches.
const THREADS: usize = 4;

/// One piece of work.
pub type Job = Box<dyn FnOnce() + Send>;

/// Runs work outside the runtime's threads.
pub trait Blocking: Debug + Send + Sync + 'static {
    /// Runs the job as soon as a thread is free. It is also run if its caller no longer waits.
    fn offload(&self, job: Job);

    /// Whether a caller that may block can do a short job itself instead. A simulation's callers often cannot.
    fn allows_caller_to_run(&self) -> bool {
        true
    }
}

impl dyn Blocking {
    /// Runs `work` outside the runtime's threads and returns its result. Dropping the future does not stop the work.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, result) = oneshot::channel();
        // If this fails, the caller no longer waits for the result.
        self.offload(Box::new(move || drop(done.send(work()))));
        result.await.expect("the work does not panic, and every job is run")
    }
}

/// The threads for blocking work. They end when the last handle is dropped and all jobs are done.
#[derive(Clone, Debug)]
pub struct Threads(mpsc::Sender<Job>);

impl Threads {
    /// Starts the threads.
    pub fn start() -> io::Result<Self> {
        Self::named("xcron-blocking", THREADS)
    }

    /// Starts `count` threads for one kind of work.
    pub fn named(name: &str, count: usize) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel();
        let receiver = Arc::new(Mutex::new(receiver));
        for _ in 0..count {
            let receiver = Arc::clone(&receiver);
            let thread = std::thread::Builder::new().name(name.into());
            thread.spawn(move || work(&receiver))?;
        }
        Ok(Self(sender))
    }
}

/// Begins short work on a thread that the runtime has for it. If the runtime is stopping, the future never ends: the task that
/// waits for it is dropped in a moment too.
pub fn on_runtime<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
    let joined = tokio::task::spawn_blocking(work);
    async {
        match joined.await.map_err(JoinError::try_into_panic) {
            Ok(done) => done,
            Err(Ok(panic)) => resume_unwind(panic),
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

fn work(receiver: &Mutex<mpsc::Receiver<Job>>) {
    loop {
        // Only the thread that waits for a job holds the lock. It releases the lock before it runs the job.
        let next = receiver.lock().recv();
        let Ok(next) = next else { return };
        // The panic hook has logged the panic, and the caller notices that there is no result. This thread continues
        // with the next job.
        drop(catch_unwind(AssertUnwindSafe(next)));
    }
}

impl Blocking for Threads {
    fn offload(&self, job: Job) {
        // This cannot fail, because the threads run as long as this sender exists.
        drop(self.0.send(job));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn work_runs_on_another_thread_even_if_its_caller_stops_waiting() {
        let threads: Arc<dyn Blocking> = Arc::new(Threads::start().expect("threads"));
        let here = std::thread::current().id();
        assert_ne!(threads.run(|| std::thread::current().id()).await, here);
        let (begun, is_begun) = mpsc::channel();
        let (go, may_go) = mpsc::channel::<()>();
        let (done, is_done) = mpsc::channel();
        let waiting = threads.run(move || {
            begun.send(()).expect("awaited");
            may_go.recv().expect("sent");
            done.send(()).expect("awaited");
        });
        assert!(tokio::time::timeout(Duration::from_millis(20), waiting).await.is_err());
        is_begun.recv().expect("it was begun");
        go.send(()).expect("awaited");
        is_done
            .recv()
            .expect("the work was done although its caller no longer waited");
    }

    #[test]
    fn work_that_a_stopping_runtime_drops_is_no_panic() {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.expect("a runtime");
        let handle = runtime.handle().clone();
        runtime.shutdown_background();
        let waiting = {
            let _entered = handle.enter();
            on_runtime(|| ())
        };
        let other = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let limited = async { tokio::time::timeout(Duration::from_millis(50), waiting).await };
        assert!(other.expect("a runtime").block_on(limited).is_err());
    }

    #[tokio::test]
    async fn a_panic_does_not_end_a_thread() {
        let threads: Arc<dyn Blocking> = Arc::new(Threads::start().expect("threads"));
        for _ in 0..2 * THREADS {
            threads.offload(Box::new(|| panic!("expected in this test")));
        }
        assert_eq!(threads.run(|| 7).await, 7);
    }
}
