package xcron

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"xcron/internal/admission"
)

type timerHandler func(ctx context.Context, tx any, key string, body json.RawMessage) error

// timers implements the protocol in tests/conformance/protocol.md.
type timers struct {
	config Config
	db     *database
	table  table[timerRow]
	work   *group
	upkeep *group

	// tasks is for background work. quickTasks is for callers that hold a transaction. queuedTasks never retries,
	// because a process that was frozen meanwhile would send an outdated delay.
	tasks       timerTasks
	quickTasks  timerTasks
	queuedTasks timerTasks

	handlers registry[timerHandler]
	setup    *timerSetup
	stamps   *stamps
	slots    admission.Slots

	isStarted atomic.Bool
	unsent    chan unsentTask
	obsolete  chan obsoleteTask
}

func newTimers(receiver *Receiver, db *database) *timers {
	config := receiver.config
	url := config.URL + "/" + timersRoute
	timersTable := newTimersTable(config.TimersTable)

	return &timers{
		config:      config,
		db:          db,
		table:       timersTable,
		work:        receiver.work,
		upkeep:      receiver.upkeep,
		tasks:       timerTasks{client: receiver.client.with(5*time.Second, 1), url: url, signWith: config.SignWith},
		quickTasks:  timerTasks{client: receiver.client.with(config.ScheduleTimeout, 0), url: url, signWith: config.SignWith, sendsFullDelay: true},
		queuedTasks: timerTasks{client: receiver.client.with(5*time.Second, 0), url: url, signWith: config.SignWith},
		setup:       newTimerSetup(config),
		stamps:      &stamps{db: db, table: timersTable, logger: config.Logger},
		unsent:      make(chan unsentTask, unsentMax),
		obsolete:    make(chan obsoleteTask, obsoleteMax),
	}
}

func (t *timers) start(ctx context.Context) error {
	if t.upkeep.ctx.Err() != nil {
		return errors.New("xcron: a stopped App cannot start again: create a new one")
	}
	if err := t.db.bookkeep(ctx, t.table.check); err != nil {
		return err
	}
	if err := t.db.bookkeep(ctx, runsTable.check); err != nil {
		return err
	}
	// This spares the first checkouts their wait for a second connection.
	t.stamps.refresh(ctx)

	if err := t.setup.runFirst(ctx, t.tasks); err != nil {
		return err
	}

	if !t.isStarted.Swap(true) {
		t.upkeep.spawn(t.maintain)
		t.upkeep.spawn(t.sendUnsent)
	}
	return nil
}

func (t *timers) schedule(s session, timer timerRow) error {
	t.setup.runIfOverdue(s.ctx, t.quickTasks)

	if t.waitsForXcron(timer) {
		timer.checkMs = max(timer.dueMs, nowMs()) + t.config.ReconcileEvery.Milliseconds()
	}

	// The row is locked before its task exists, so that an early callback waits for this transaction to end.
	stored, mayReadStamps, err := t.lockForSchedule(s, timer)
	if err != nil {
		return err
	}
	isNewKey := stored.token == timer.token

	hasTask, err := t.createTask(s, timer, mayReadStamps)
	if !hasTask {
		timer.checkMs = 0
	}
	if err == nil && stored != timer {
		err = t.table.update(s, timer)
	}

	if err != nil && isNewKey {
		// The caller may ignore the error and still commit. If this delete fails too, the transaction is broken.
		_ = t.table.delete(s.uncancelled(), timer.id)
	}
	if err == nil && !isNewKey {
		t.discard(stored)
	}
	return err
}

// lockForSchedule also asks PostgreSQL whether the stamps can be read.
func (t *timers) lockForSchedule(s session, timer timerRow) (stored timerRow, mayReadStamps bool, err error) {
	if t.db.dialect != PostgreSQL {
		stored, err = t.table.lock(s, timer)
		return stored, true, err
	}

	statement := t.table.upsertReturning() + ", " + stampsAreReadable
	err = s.scan(statement, t.table.fields(&timer), append(t.table.fields(&stored), &mayReadStamps)...)
	return stored, mayReadStamps, t.table.explain(s, err)
}

// waitsForXcron is false for most timers, because the caller holds locks. See "Creating the task" in the protocol.
func (t *timers) waitsForXcron(timer timerRow) bool {
	if t.setup.isDown.Load() {
		return false
	}

	hasQueue := t.isStarted.Load() && t.upkeep.ctx.Err() == nil
	canRepairInTime := t.setup.hasReconciler.Load() && timer.dueMs > msFromNow(3*t.config.ReconcileEvery)
	return !hasQueue || !canRepairInTime || !t.setup.acceptedOptions.get(optionsKey(timer))
}

// optionsKey identifies the handler and options of a row that this process has just encoded, and which therefore parses.
func optionsKey(timer timerRow) string {
	definition, _ := timer.parse()
	key, _ := encodeJSON(timerDefinition{Handler: definition.Handler, timerOptions: definition.timerOptions})
	return string(key)
}

// createTask reports whether xcron has the task now. It does not wait for xcron if the timer's checkMs is 0.
func (t *timers) createTask(s session, timer timerRow, mayReadStamps bool) (hasTask bool, err error) {
	if timer.checkMs == 0 && t.setup.isDown.Load() {
		return false, nil
	}

	stamp := ""
	if mayReadStamps {
		stamp, err = t.stamps.choose(s, timer.id)
	}
	if t.db.dialect.isUnreadable(err) {
		stamp = ""
	} else if err != nil {
		return false, err
	}

	if timer.checkMs == 0 {
		offer(t.unsent, unsentTask{timer: timer, stamp: stamp})
		return false, nil
	}

	err = t.quickTasks.create(s.ctx, []timerRow{timer}, stamp)[0]
	if isRefused(err) {
		// The row decides, so the outcome is certain even if an earlier attempt has created the task.
		var refusal *APIError
		errors.As(err, &refusal)
		return false, refusal
	}
	if err != nil {
		// A caller that has gone away says nothing about xcron.
		if s.ctx.Err() != context.Canceled {
			t.setup.markDown(err)
		}
		return false, s.ctx.Err()
	}

	t.setup.acceptedOptions.put(optionsKey(timer), true)
	return true, nil
}

func (t *timers) cancel(s session, key string) (bool, error) {
	stored, err := t.table.lock(s, timerRow{id: key})
	if err != nil {
		return false, err
	}
	if err := t.table.delete(s, key); err != nil {
		return false, err
	}

	t.discard(stored)
	return stored.token != "", nil
}
