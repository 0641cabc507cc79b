package xcron

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
)

var errNoTimers = errors.New("xcron: timers need Config.URL")

// App is a [Receiver] that keeps finished runs and timers in your database. Tx is the type of your transactions.
type App[Tx any] struct {
	*Receiver
	db     *database
	timers *timers
}

// TimerArgs is a struct with the arguments of a timer. It is stored as JSON in your database, and never sent to xcron.
type TimerArgs interface {
	// Kind names the timer's handler. It is stored with each timer, so keep it when you rename the type.
	Kind() string
}

// Timer is a timer that has come due.
type Timer[T TimerArgs] struct {
	Key  string
	Args T
}

// NewApp checks the configuration. It contacts neither xcron nor the database.
func NewApp[Tx any](client *Client, driver Driver[Tx], config Config) (*App[Tx], error) {
	if driver == nil {
		return nil, errors.New("xcron: the driver is nil: without a database, use NewReceiver")
	}
	if !slices.Contains([]Dialect{PostgreSQL, MySQL, SQLite}, driver.Dialect()) {
		return nil, fmt.Errorf("xcron: the dialect %q is not xcron.PostgreSQL, xcron.MySQL or xcron.SQLite", driver.Dialect())
	}
	receiver, err := NewReceiver(client, config)
	if err != nil {
		return nil, err
	}

	db := newDatabase(driver, receiver.config.Logger)
	app := &App[Tx]{Receiver: receiver, db: db, timers: newTimers(receiver, db)}
	receiver.store = newSQLStore(db, receiver.config, receiver.upkeep)
	receiver.sharedBatchSlots = make(chan struct{}, appBatchWorkers)
	if app.hasTimers() {
		receiver.serveTimers = app.timers.serve
	}
	return app, nil
}

func (a *App[Tx]) hasTimers() bool {
	return a.config.URL != ""
}

// HandleTimer registers the handler for the timers of T's kind. It panics if that kind is empty or taken.
//
// The handler's writes through tx commit exactly once. It must neither commit nor roll back. After an error or a panic,
// its writes are rolled back, and xcron retries the timer until it succeeds. The first line of the error appears in
// xcron's history and alerts, so keep secrets out of it.
//
// The handler has no time limit, so give its queries and requests one with [context.WithTimeout]. The context ends if
// [Receiver.Stop] runs out of time, or if the transaction is gone, as after a failover. Pass it to every query.
func HandleTimer[Tx any, T TimerArgs](app *App[Tx], handler func(ctx context.Context, tx Tx, timer *Timer[T]) error) {
	var zero T
	if zero.Kind() == "" {
		panic(fmt.Sprintf("xcron: the kind of %T is empty", zero))
	}

	app.timers.handlers.add(zero.Kind(), func(ctx context.Context, tx any, key string, body json.RawMessage) error {
		timer := &Timer[T]{Key: key}
		if len(body) > 0 {
			if err := json.Unmarshal(body, &timer.Args); err != nil {
				return fmt.Errorf("decoding the timer's arguments: %w", err)
			}
		}
		return handler(ctx, tx.(Tx), timer)
	})
}

// CreateTables creates the SDK's two tables unless they exist. It is safe in several processes at once.
func (a *App[Tx]) CreateTables(ctx context.Context) error {
	if err := a.db.bookkeep(ctx, runsTable.create); err != nil {
		return err
	}
	return a.db.bookkeep(ctx, a.timers.table.create)
}

// Start checks the tables, prepares xcron for the timers, and starts their background work, which lasts until
// [Receiver.Stop]. ctx limits only this call.
//
// It fails if xcron refuses the setup. It succeeds while xcron is down, so that orders can go on.
func (a *App[Tx]) Start(ctx context.Context) error {
	if a.hasTimers() {
		return a.timers.start(ctx)
	}
	if !a.timers.handlers.isEmpty() {
		return errNoTimers
	}
	return a.db.bookkeep(ctx, runsTable.check)
}

// ScheduleTx sets or replaces the timer of key, if tx commits. It also works while xcron is down.
// The schedule comes from [After] or [At]. A time in the past is due at once.
//
// It usually leaves the timer's task to the background. It waits for xcron, and fails if xcron refuses, for a timer that
// is due within three times Config.ReconcileEvery, and for the first with its kind and options.
//
// In PostgreSQL, it fails with [ErrWrongDatabase] if the App's own connections would certainly not find the timer.
// Like those of CancelTx and MarkDoneTx, each of its statements fails after a minute at most.
func (a *App[Tx]) ScheduleTx(ctx context.Context, tx Tx, key string, args TimerArgs, when Schedule, options ...TimerOption) error {
	if !a.hasTimers() {
		return errNoTimers
	}
	timer, err := newTimerRow(key, args, when, options)
	if err != nil {
		return err
	}

	// A process without handlers only schedules timers for others.
	if _, err := a.timers.handlers.get(args.Kind()); err != nil && !a.timers.handlers.isEmpty() {
		return err
	}
	return a.timers.schedule(a.db.join(ctx, tx), timer)
}

// CancelTx removes the timer of key, if tx commits. It returns false if there is none, as after its handler has run.
//
// Call it before you lock what the handler writes, or the two can deadlock. Let your own data decide whether a payment
// counts: the result is also false for a repeated payment, and for an order that never had a timer.
func (a *App[Tx]) CancelTx(ctx context.Context, tx Tx, key string) (found bool, err error) {
	if err := checkKey(key); err != nil {
		return false, err
	}
	return a.timers.cancel(a.db.join(ctx, tx), key)
}

// MarkDoneTx marks a run as done in its handler's transaction, so that the handler's writes commit only once.
// Call it last, and roll back if it fails, as it does with [ErrAlreadyDone].
func (a *App[Tx]) MarkDoneTx(ctx context.Context, tx Tx, run *Run) error {
	s := a.db.join(ctx, tx)

	known, err := runsTable.lock(s, runRow{id: run.ID})
	if err != nil {
		return err
	}
	if known.holder == holderDone {
		return ErrAlreadyDone
	}
	return runsTable.update(s, doneRow(run))
}

// Reconcile replaces the lost tasks of overdue timers, and retries failed ones.
// A recurring task in xcron triggers it, so you need to call it only on the test clock.
func (a *App[Tx]) Reconcile(ctx context.Context) error {
	if !a.hasTimers() {
		return errNoTimers
	}
	return a.timers.reconcile(ctx)
}
