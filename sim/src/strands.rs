//! The threads of a node's process that do blocking work, beside the thread of its runtime.
//!
//! Each job has a thread, and only one thread of the whole run is active at a time. A job runs until its next read or write
//! of the disk, and then waits for its next turn. Turns are given by the node's runtime, during reads and writes of the
//! runtime at random, and by a thread that waits for a lock of a job (`os.rs` reports that). So all orders that real threads
//! can have between two disk operations are possible, and follow from the seed. Used by `disk/` and `host.rs`.
//!
//! Rejected:
//!
//! - Running each job in one piece: hides locking bugs.
//! - A multi-threaded runtime under our scheduler: tokio's virtual time needs the single-threaded one.
//! - Coroutines: a lock held across a switch would deadlock its own thread.
//! - loom, shuttle: the product would have to use their locks and atomics.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::sleep;

/// Blocking work.
pub type Job = Box<dyn FnOnce() + Send>;

/// After this many turns without progress, the threads are in a deadlock.
const TURNS_MAX: usize = 100_000;
/// A job that waits for a lock checks it every microsecond, and after this many checks every millisecond.
const LOOKS: usize = 50_000;
/// Stack of a job's thread.
const STACK_BYTES: usize = 4 << 20;
/// Timers have a resolution of milliseconds, so shorter times are added up.
const TIMER_US: u64 = 1_000;

thread_local! {
    /// The job of this thread.
    static JOB: RefCell<Option<Arc<Strand>>> = const { RefCell::new(None) };
    /// The jobs of the node whose runtime runs on this thread.
    static NODE: RefCell<Option<Strands>> = const { RefCell::new(None) };
    /// This thread passes a turn on, so its wait is a real one.
    static IS_HANDING_OVER: Cell<bool> = const { Cell::new(false) };
}

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It waits for a turn. Its last turn took this virtual time.
    Paused {
        took_us: u64,
    },
    /// It runs.
    On,
    Done,
}

struct Strand {
    state: Mutex<State>,
    changed: Condvar,
}

/// The unfinished jobs of one run of a node's process.
#[derive(Clone, Default)]
pub struct Strands(Arc<Inner>);

#[derive(Default)]
struct Inner {
    open: Mutex<Vec<Arc<Strand>>>,
    has_panicked: AtomicBool,
}

impl fmt::Debug for Strands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Strands").finish_non_exhaustive()
    }
}

/// Marks real waits of this thread while it exists.
struct HandingOver(bool);

impl HandingOver {
    fn begin() -> Self {
        Self(IS_HANDING_OVER.replace(true))
    }
}

impl Drop for HandingOver {
    fn drop(&mut self) {
        IS_HANDING_OVER.set(self.0);
    }
}

impl Strand {
    /// Runs the job for one turn. Returns its new state.
    fn turn(&self) -> State {
        let _real = HandingOver::begin();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if *state == State::Done {
            return State::Done;
        }
        *state = State::On;
        self.changed.notify_all();
        while *state == State::On {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        *state
    }

    /// Ends the job's turn, and waits for the next one.
    fn pause(&self, took_us: u64) {
        let _real = HandingOver::begin();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        *state = State::Paused { took_us };
        self.changed.notify_all();
        while *state != State::On {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn finish(&self) {
        let _real = HandingOver::begin();
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = State::Done;
        self.changed.notify_all();
    }
}

impl Strands {
    /// Starts a job. The current runtime gives it its turns.
    pub fn begin(&self, job: Job) {
        let strand = Arc::new(Strand {
            state: Mutex::new(State::Paused { took_us: 0 }),
            changed: Condvar::new(),
        });
        let (strands, its, runtime) = (self.clone(), strand.clone(), Handle::current());
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
            JOB.set(Some(its.clone()));
            its.wait_for_the_first_turn();
            let _entered = runtime.enter();
            if std::panic::catch_unwind(std::panic::AssertUnwindSafe(job)).is_err() {
                strands.0.has_panicked.store(true, Ordering::SeqCst);
            }
            JOB.set(None);
            its.finish();
        });
        thread.expect("there is room for one more thread");
        self.locked(|open| open.push(strand.clone()));
        tokio::spawn(drive(Driven {
            strands: self.clone(),
            strand,
        }));
    }

    /// Whether a job has panicked.
    pub fn has_panicked(&self) -> bool {
        self.0.has_panicked.load(Ordering::SeqCst)
    }

    /// Number of unfinished jobs.
    pub fn count(&self) -> usize {
        self.locked(|open| open.len())
    }

    /// Gives a turn to the job with this number, modulo their count.
    pub fn turn(&self, number: usize) {
        let strand = self.locked(|open| (!open.is_empty()).then(|| open[number % open.len()].clone()));
        if let Some(strand) = strand
            && strand.turn() == State::Done
        {
            self.forget(&strand);
        }
    }

    /// Marks this thread as the one that runs the node's runtime, until the guard is dropped.
    pub fn driven_here(&self) -> impl Drop + use<> {
        struct Here;
        impl Drop for Here {
            fn drop(&mut self) {
                NODE.set(None);
            }
        }
        NODE.set(Some(self.clone()));
        Here
    }

    /// Lets every job finish. Their process has ended, so their reads and writes fail.
    pub fn end_all(&self) {
        for number in 0..TURNS_MAX {
            if self.count() == 0 {
                return;
            }
            self.turn(number);
        }
        panic!("jobs of a process that has ended do not end");
    }

    fn forget(&self, strand: &Arc<Strand>) {
        self.locked(|open| open.retain(|one| !Arc::ptr_eq(one, strand)));
    }

    fn locked<T>(&self, work: impl FnOnce(&mut Vec<Arc<Strand>>) -> T) -> T {
        work(&mut self.0.open.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Strand {
    fn wait_for_the_first_turn(&self) {
        let _real = HandingOver::begin();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        while *state != State::On {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// A job, and the runtime that gives it its turns. When the runtime ends, all its jobs end.
struct Driven {
    strands: Strands,
    strand: Arc<Strand>,
}

impl Drop for Driven {
    fn drop(&mut self) {
        if self
            .strands
            .locked(|open| open.iter().any(|one| Arc::ptr_eq(one, &self.strand)))
        {
            self.strands.end_all();
        }
    }
}

async fn drive(driven: Driven) {
    let mut owed_us = 0;
    while let State::Paused { took_us } = driven.strand.turn() {
        owed_us += took_us;
        if owed_us >= TIMER_US {
            sleep(Duration::from_micros(std::mem::take(&mut owed_us))).await;
        } else {
            tokio::task::yield_now().await;
        }
    }
    driven.strands.forget(&driven.strand);
}

/// Whether this thread belongs to a job.
pub fn is_job() -> bool {
    JOB.with_borrow(Option::is_some)
}

/// Ends the turn of this job, which took this virtual time. Returns at its next turn.
pub fn pause(took_us: u64) {
    if let Some(job) = JOB.with_borrow(Clone::clone) {
        job.pause(took_us);
    }
}

/// This thread waits with a timeout. If it is a job, some time passes. `false` if the wait must be a real one.
pub(crate) fn naps() -> bool {
    let job = JOB.try_with(|job| job.borrow().clone()).ok().flatten();
    (job.filter(|_| !IS_HANDING_OVER.get()).map(|job| job.pause(TIMER_US))).is_some()
}

/// This thread waits for a lock. Returns when the lock may be free. `false` if the wait must be a real one.
pub(crate) fn waits(is_held: impl Fn() -> bool) -> bool {
    if IS_HANDING_OVER.get() {
        return false;
    }
    // Threads that are ending have no job any more.
    let job = JOB.try_with(|job| job.borrow().clone()).ok().flatten();
    let node = NODE.try_with(|node| node.borrow().clone()).ok().flatten();
    for number in 0..TURNS_MAX {
        if !is_held() {
            return true;
        }
        match (&job, &node) {
            (Some(job), _) => job.pause(if number < LOOKS { 1 } else { TIMER_US }),
            (None, Some(node)) if node.count() > 0 => node.turn(number),
            (None, _) => return false,
        }
    }
    panic!("a thread waits for a lock that is never released");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        let built = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        built.expect("nothing is asked of the machine")
    }

    /// Runs the ordered jobs to their ends. Returns what they recorded.
    fn played(order: fn(&Strands, &Arc<parking_lot::Mutex<Vec<u32>>>)) -> Vec<u32> {
        let seen = Arc::<parking_lot::Mutex<Vec<u32>>>::default();
        let strands = Strands::default();
        let runtime = runtime();
        let _here = strands.driven_here();
        runtime.block_on(async {
            order(&strands, &seen);
            sleep(Duration::from_millis(50)).await;
        });
        assert_eq!(strands.count(), 0);
        seen.lock().clone()
    }

    #[test]
    fn jobs_take_turns() {
        let order = |strands: &Strands, seen: &Arc<parking_lot::Mutex<Vec<u32>>>| {
            for job in 0..2 {
                let seen = seen.clone();
                strands.begin(Box::new(move || {
                    for step in 0..3 {
                        seen.lock().push(10 * job + step);
                        pause(10);
                    }
                }));
            }
        };
        let seen = played(order);
        let of = |job: u32| seen.iter().copied().filter(move |step| step / 10 == job);
        assert!(of(0).eq([0, 1, 2]) && of(1).eq([10, 11, 12]), "{seen:?}");
        let place = |step: u32| seen.iter().position(|seen| *seen == step);
        assert!(
            place(10) < place(2) && place(0) < place(12),
            "neither waits for the other's end: {seen:?}"
        );
        assert_eq!(seen, played(order), "the same each time");
    }

    #[test]
    fn a_thread_waits_for_a_lock_of_a_job() {
        let seen = played(|strands, seen| {
            let (held, in_job) = (Arc::new(parking_lot::Mutex::new(())), seen.clone());
            let of_job = held.clone();
            strands.begin(Box::new(move || {
                let _held = of_job.lock();
                pause(1);
                pause(1);
                in_job.lock().push(1);
            }));
            strands.turn(0);
            // The job holds the lock and waits for its next turn. Without one, this test would not end.
            let _held = held.lock();
            seen.lock().push(2);
        });
        assert_eq!(seen, [1, 2]);
    }

    #[test]
    fn a_runtime_that_ends_ends_its_jobs() {
        let strands = Strands::default();
        let runtime = runtime();
        let ended = Arc::new(AtomicBool::new(false));
        runtime.block_on(async {
            let ended = ended.clone();
            strands.begin(Box::new(move || {
                pause(1_000_000);
                ended.store(true, Ordering::SeqCst);
            }));
            sleep(Duration::from_millis(10)).await;
        });
        assert!(strands.count() == 1 && !ended.load(Ordering::SeqCst));
        drop(runtime);
        assert!(strands.count() == 0 && ended.load(Ordering::SeqCst));
    }
}
