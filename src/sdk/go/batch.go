package xcron

import (
	"cmp"
	"net/http"
	"sync"
	"time"
)

const (
	// callbackTimeoutMax is the longest that xcron waits for a response.
	callbackTimeoutMax = 10 * time.Minute

	// batchWorkers is about the most single callbacks that xcron has in flight to slow handlers.
	batchWorkers = 4096
	// appBatchWorkers is lower, because each run of an App waits for a database connection.
	appBatchWorkers = 256
)

// batchWork hands the runs of a batch to workers. Each worker that takes a run starts the next one, unless another is
// about to start. Handlers that block thus soon have a worker for each run, while quick ones share a few.
type batchWork struct {
	runs  []*Run
	serve func(*Run) reply
	// slots has an element for each worker but the first, which needs none, so that other batches cannot stall this one.
	slots     chan struct{}
	workUntil time.Time
	workers   sync.WaitGroup

	mu   sync.Mutex
	next int
	// isStarting means that a new worker has yet to take its first run.
	isStarting bool
	slowest    time.Duration
	isDone     []bool
}

// batchSlots returns the limit on the further workers of a batch.
func (r *Receiver) batchSlots(areTimers bool) chan struct{} {
	if r.config.BatchConcurrency == 0 && !areTimers {
		return r.sharedBatchSlots
	}
	// Timers default to one at a time, because a process admits only a few.
	return make(chan struct{}, max(r.config.BatchConcurrency-1, 0))
}

// serveBatch starts a run only if it should end within 80% of the request's timeout, judging by the slowest so far.
// It responds by 90%, and lists the unfinished runs as failed. Timers hold transactions, so it waits for those.
func serveBatch(runs []*Run, serve func(*Run) reply, timeout time.Duration, slots chan struct{}, areTimers bool) reply {
	timeout = cmp.Or(timeout, callbackTimeoutMax)
	work := &batchWork{
		runs:      runs,
		serve:     serve,
		slots:     slots,
		workUntil: time.Now().Add(timeout / 10 * 8),
		isDone:    make([]bool, len(runs)),
	}

	var mustRespond <-chan time.Time
	if !areTimers {
		mustRespond = time.After(timeout / 10 * 9)
	}

	ended := make(chan struct{})
	go func() {
		work.serveRuns()
		work.workers.Wait()
		close(ended)
	}()

	select {
	case <-ended:
	case <-mustRespond:
	}

	work.mu.Lock()
	defer work.mu.Unlock()
	return batchReply(runs, work.isDone)
}

// serveRuns is the loop of one worker.
func (w *batchWork) serveRuns() {
	w.mu.Lock()
	w.isStarting = false

	for w.next < len(w.runs) && w.slowest < time.Until(w.workUntil) {
		index := w.next
		w.next++
		w.addWorker()
		w.mu.Unlock()

		began := time.Now()
		isDone := w.serve(w.runs[index]).status == http.StatusOK
		took := time.Since(began)

		w.mu.Lock()
		w.isDone[index] = isDone
		w.slowest = max(w.slowest, took)
	}
	w.mu.Unlock()
}

// addWorker starts a worker if a run needs one and a slot is free. The caller holds the lock.
func (w *batchWork) addWorker() {
	if w.isStarting || w.next == len(w.runs) {
		return
	}

	select {
	case w.slots <- struct{}{}:
		w.isStarting = true
		w.workers.Go(func() {
			defer func() { <-w.slots }()
			w.serveRuns()
		})
	default:
	}
}

func batchReply(runs []*Run, isDone []bool) reply {
	failed := []string{}
	for index, run := range runs {
		if !isDone[index] {
			failed = append(failed, run.ID)
		}
	}
	return replyJSON(http.StatusOK, Object{"failed": failed})
}
