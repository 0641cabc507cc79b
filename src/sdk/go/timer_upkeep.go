package xcron

// This file has the requests that ScheduleTx and CancelTx leave to the background. No timer is lost without them:
// reconcile creates an unsent task, and an obsolete task costs one ignored callback.

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	unsentMax   = 10_000
	obsoleteMax = 10_000
	// sendPause follows a request that was not full, so that a busy process sends few requests.
	sendPause = 100 * time.Millisecond
	// commitWaitMax is how long a cancellation may take to commit, before its task is left in xcron.
	commitWaitMax = 30 * time.Second
)

type unsentTask struct {
	timer timerRow
	stamp string
}

type obsoleteTask struct {
	timer      timerRow
	queuedAt   time.Time
	hasHistory bool
}

// offer drops the item if the queue is full.
func offer[T any](queue chan T, item T) {
	select {
	case queue <- item:
	default:
	}
}

// takeQueued returns up to limit items without waiting. The caller must be the queue's only reader.
func takeQueued[T any](queue chan T, limit int) []T {
	items := make([]T, min(len(queue), limit))
	for index := range items {
		items[index] = <-queue
	}
	return items
}

func (t *timers) maintain(ctx context.Context) {
	for sleep(ctx, time.Second) {
		t.setup.runIfDue(ctx, t.tasks)
		if t.setup.isDown.Load() {
			continue
		}

		for page := range slices.Chunk(takeQueued(t.obsolete, obsoleteMax), pageRows) {
			if err := t.deleteObsolete(ctx, page); err != nil && ctx.Err() == nil {
				t.config.Logger.Warn("xcron: the tasks of cancelled timers were not deleted", "error", err)
				break
			}
		}
	}
}

func (t *timers) discard(timer timerRow) {
	if timer.token == "" {
		return
	}

	task := obsoleteTask{timer: timer, queuedAt: time.Now(), hasHistory: timer.hasHistory()}
	task.timer.definition = ""
	offer(t.obsolete, task)
}

// deleteObsolete reads the rows to see which cancellations have committed, because Go's transactions have no hook.
func (t *timers) deleteObsolete(ctx context.Context, page []obsoleteTask) error {
	var ids []any
	for _, task := range page {
		ids = append(ids, task.timer.id)
	}
	stored, err := t.readRows(ctx, ids)
	if err != nil {
		return err
	}

	isLive := map[string]bool{}
	for _, row := range stored {
		isLive[row.token] = true
	}

	var gone []timerRow
	for _, task := range page {
		// The cancellation may have been rolled back. Once the timer is due, its task may be the proof that it ran.
		if task.hasHistory && task.timer.dueMs <= nowMs() {
			continue
		}

		if !isLive[task.timer.token] {
			gone = append(gone, task.timer)
		} else if time.Since(task.queuedAt) < commitWaitMax {
			offer(t.obsolete, task)
		}
	}
	return t.tasks.delete(ctx, gone)
}

func (t *timers) readRows(ctx context.Context, ids []any) ([]timerRow, error) {
	return bookkeepResult(ctx, t.db, func(s session) ([]timerRow, error) { return t.table.read(s, ids...) })
}

// sendUnsent creates the queued tasks. It never uses the database, where a frozen process would keep its locks.
func (t *timers) sendUnsent(ctx context.Context) {
	for {
		select {
		case first := <-t.unsent:
			page := append(takeQueued(t.unsent, pageRows-1), first)
			t.sendPage(ctx, page)

			if len(page) < pageRows {
				sleep(ctx, sendPause)
			}
		case <-ctx.Done():
			return
		}
	}
}

func (t *timers) sendPage(ctx context.Context, page []unsentTask) {
	byStamp := map[string][]timerRow{}
	for _, task := range page {
		byStamp[task.stamp] = append(byStamp[task.stamp], task.timer)
	}

	for stamp, rows := range byStamp {
		if err := cmp.Or(t.queuedTasks.create(ctx, rows, stamp)...); err != nil && ctx.Err() == nil {
			t.config.Logger.Warn("xcron: the task of a timer is left to reconcile", "error", err)
			// The next ScheduleTx waits for xcron, and so learns of the refusal or the outage.
			t.setup.acceptedOptions.clear()
		}
	}
}
