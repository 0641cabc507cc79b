package xcron

// After a failover, the old server's connections can stay silent for as long as TCP retries. So each step of the SDK's
// own transactions has a deadline, at which the transaction is cut off: its contexts end, its connection is cut, and
// it never begins to commit. See "Deadlines" in tests/conformance/protocol.md.

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"

	"xcron/internal/cutoff"
)

const (
	ownStepMax = 10 * time.Second
	// callerStatementMax is longer, because a statement in the caller's transaction may wait for a running handler.
	callerStatementMax = time.Minute
	// cutOffWaitMax is how long a transaction gets to end after its cut-off. A platform may freeze the process once it
	// has responded, so the response must not come before the connection is cut.
	cutOffWaitMax = 4 * time.Second
)

var (
	errOwnStepLate         = errors.New("xcron: the database did not respond within 10 s")
	errCallerStatementLate = errors.New("xcron: the database did not respond within 60 s")
)

// watchdog cuts a transaction off when one of its steps takes too long.
type watchdog struct {
	timer  *time.Timer
	cutOff func(cause error)
}

func (w *watchdog) beginStep() {
	w.timer.Reset(ownStepMax)
}

func (w *watchdog) pause() {
	w.timer.Stop()
}

// transact runs work in a new transaction. wait limits the wait for a connection, and ctx limits the statements.
// After an error, work may still be running, so the caller must not read what it writes.
func (d *database) transact(ctx, wait context.Context, work func(session) error) error {
	if d.dialect == SQLite {
		return d.driverTransact(wait, func(tx any) error { return work(d.join(ctx, tx)) })
	}

	lifetime, endLifetime := context.WithCancelCause(context.WithoutCancel(ctx))
	ctx, endStatements := context.WithCancelCause(ctx)
	defer endStatements(nil)
	wait, endWait := context.WithTimeoutCause(wait, ownStepMax, errOwnStepLate)
	defer endWait()

	dog := &watchdog{cutOff: endLifetime}
	dog.timer = time.AfterFunc(ownStepMax, func() { dog.cutOff(errOwnStepLate) })
	defer dog.pause()

	// The transaction needs a goroutine of its own, because a handler or a driver may ignore its cut-off.
	result := inBackground(func() error {
		err := d.driverTransact(cutoff.With(wait, lifetime, d.logger), func(tx any) error {
			// The last step is the commit or the rollback.
			defer dog.beginStep()

			if err := work(session{ctx: ctx, tx: tx, db: d, watchdog: dog}); err != nil {
				return err
			}
			return context.Cause(lifetime)
		})
		if err != nil && err == wait.Err() {
			return context.Cause(wait)
		}
		return err
	})

	var err error
	select {
	case err = <-result:
	case <-lifetime.Done():
		err = lifetime.Err()
		endStatements(context.Cause(lifetime))
		d.awaitEnd(result)
	}

	if err != nil && lifetime.Err() != nil {
		return context.Cause(lifetime)
	}
	return err
}

// awaitEnd waits for the result of a transaction that has been cut off.
func (d *database) awaitEnd(result <-chan error) {
	select {
	case <-result:
	case <-time.After(cutOffWaitMax):
		d.logger.Warn("xcron: a transaction has not ended after its cut-off, and keeps its place in the pool. " +
			"Pass a handler's context to all its calls")
	}
}

// inBackground turns a panic into an error, because it would otherwise end the process.
func inBackground(work func() error) <-chan error {
	result := make(chan error, 1)

	go func() {
		err := errors.New("xcron: the transaction's goroutine has exited")
		defer func() {
			if value := recover(); value != nil {
				err = fmt.Errorf("panic: %v\n%s", value, debug.Stack())
			}
			result <- err
		}()

		err = work()
	}()
	return result
}

// withLockWaitHint makes MySQL stop waiting for a table's lock a second after the statement's deadline, because it
// ignores a closed socket.
func (s session) withLockWaitHint(statement string) string {
	limit := callerStatementMax
	if s.watchdog != nil {
		limit = ownStepMax
	}

	switch verb, rest, _ := strings.Cut(statement, " "); verb {
	case "SELECT", "INSERT", "UPDATE", "DELETE":
		return fmt.Sprintf("%s /*+ SET_VAR(lock_wait_timeout=%d) */ %s", verb, int(limit.Seconds())+1, rest)
	default:
		return statement
	}
}

// step runs one statement within its deadline.
func (s session) step(statement func(context.Context) error) error {
	if s.db.dialect == SQLite {
		return statement(s.ctx)
	}
	if s.watchdog != nil {
		s.watchdog.beginStep()
		return statement(s.ctx)
	}

	// The drivers close a connection whose statement outlasts its context. pgx also sends a cancel request.
	ctx, cancel := context.WithTimeoutCause(s.ctx, callerStatementMax, errCallerStatementLate)
	defer cancel()

	err := statement(ctx)
	if err != nil && context.Cause(ctx) == errCallerStatementLate {
		return fmt.Errorf("%w: %w", errCallerStatementLate, err)
	}
	return err
}
