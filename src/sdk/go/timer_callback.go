package xcron

// While a timer's handler runs, its row is renamed to a marker. If the marker is missing afterwards, the transaction
// was rolled back meanwhile. Deleting the row would not show that, because a CancelTx that wins a deadlock deletes it too.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"time"
)

const (
	markerPrefix = "xcron-running-"
	// If a handler wrongly commits its marker, reconcile removes the marker after markerLifetime. The marker must
	// outlast the task's retries and its open failure, because a callback that finds no marker succeeds.
	markerLifetime = 30 * 24 * time.Hour
	// keyWaitMax is how long a callback waits for its key. A longer wait would tie up a connection.
	keyWaitMax = time.Second
	// After handlerWatchAfter, another connection tests every handlerWatchEvery whether a handler's transaction is alive.
	handlerWatchAfter = 45 * time.Second
	handlerWatchEvery = 10 * time.Second
)

var (
	errKeyLocked        = errors.New("another transaction holds the timer's key")
	errTransactionEnded = errors.New("the timer's transaction ended inside its handler, which may have swallowed an error")
	errTransactionGone  = errors.New("the handler's transaction is gone, as after a failover")

	// plainKey matches the keys that can be quoted in SQL as they are.
	plainKey = regexp.MustCompile(`^[A-Za-z0-9._:/-]+$`)

	// The flag makes xcron keep this text with the run.
	replyNoTimer = replyWith(http.StatusOK,
		"nothing to do: the timer was cancelled, replaced or rolled back, or has run already").withFlag("Xcron-Capture")
)

// serve handles a callback to the timers' URL. It needs no store, because the timer's row prevents duplicates.
func (t *timers) serve(request context.Context, run *Run) reply {
	var call timerCall
	err := run.Decode(&call)
	isTimer := call.Token != "" && checkKey(call.Key) == nil
	if err != nil || !isTimer && call.Reconcile == nil {
		return replyWith(http.StatusBadRequest, "not the callback of a timer")
	}

	ctx, cancel := t.work.detach(request)
	defer cancel()

	response := replyDone
	if isTimer {
		response, err = t.serveTimer(ctx, request, call)
	} else {
		err = t.reconcile(ctx)
	}

	if err != nil {
		run.log().Error("xcron: the callback of timers failed", "key", call.Key, "error", err)
		// Only the first line is sent, because alerts quote this response.
		return replyWith(http.StatusInternalServerError, summary(err, 1000))
	}
	return response
}

// serveTimer waits for a connection only as long as xcron waits for the request, but then finishes the timer.
func (t *timers) serveTimer(ctx, request context.Context, call timerCall) (reply, error) {
	if !call.OwnFlow {
		t.setup.runIfOverdue(ctx, t.quickTasks)
		limit := t.setup.processLimit()

		release, ok := t.slots.Take(call.Handler, limit)
		if !ok {
			detail := fmt.Sprintf("this process runs its limit of %d timer handlers", limit)
			return replyWith(http.StatusTooManyRequests, detail).withFlag("Xcron-Busy"), nil
		}
		defer release()
	}

	response := replyNoTimer
	err := t.db.transact(ctx, request, func(s session) error {
		timer, err := t.placeMarker(s, call)
		switch {
		case t.db.dialect.isConflict(err):
			return errKeyLocked
		case err != nil:
			return err
		case timer == nil:
			return t.confirmGone(s, call)
		}

		response = replyDone
		return t.runHandler(s, *timer, call.Database)
	})

	if errors.Is(err, errKeyLocked) {
		return replyWith(http.StatusConflict, err.Error()), nil
	}
	if err != nil {
		return reply{}, err
	}
	return response, nil
}

// placeMarker returns nil if no row has the callback's key and token.
func (t *timers) placeMarker(s session, call timerCall) (*timerRow, error) {
	rename := "UPDATE " + t.table.name + " SET id = ?, token = '', check_ms = ? WHERE id = "
	args := []any{markerPrefix + call.Token, msFromNow(markerLifetime), call.Key}

	var stored timerRow
	var err error
	switch t.db.dialect {
	case MySQL:
		stored, err = t.lockKeyInMySQL(s, call.Key)
	case SQLite:
		stored, err = t.lockKeyByUpsert(s, call.Key)
	default:
		// Nearly every callback finds its row committed and unlocked, and then needs one statement instead of five.
		unlocked := "(SELECT id FROM " + t.table.name + " WHERE id = ? AND token = ? FOR UPDATE SKIP LOCKED)"
		timer := &timerRow{id: call.Key, token: call.Token}

		err = s.scan(rename+unlocked+" RETURNING definition", append(args, call.Token), &timer.definition)
		if err != sql.ErrNoRows {
			return timer, t.table.explain(s, err)
		}
		stored, err = t.lockKeyInPostgreSQL(s, call)
	}

	if err != nil || stored.token != call.Token {
		return nil, err
	}
	return &stored, s.exec(rename+"?", args...)
}

// lockKeyByUpsert returns a row without a token if the key has no timer.
func (t *timers) lockKeyByUpsert(s session, key string) (timerRow, error) {
	stored, err := t.table.lock(s, timerRow{id: key})
	if err == nil && stored.token == "" {
		err = t.table.delete(s, key)
	}
	return stored, err
}

func (t *timers) lockKeyInPostgreSQL(s session, call timerCall) (timerRow, error) {
	var before string
	if err := s.scan("SELECT current_setting('lock_timeout')", nil, &before); err != nil {
		return timerRow{}, err
	}
	if err := s.exec(fmt.Sprintf("SET LOCAL lock_timeout = %d", keyWaitMax.Milliseconds())); err != nil {
		return timerRow{}, err
	}

	stored, err := t.lockKeyByUpsert(s, call.Key)
	if err == nil && stored.token == call.Token {
		// The handler gets the application's setting back.
		err = s.exec("SET LOCAL lock_timeout = '" + before + "'")
	}
	return stored, err
}

// lockKeyInMySQL polls, because RDS Proxy pins a connection that changes its lock timeout.
// Without a row, the transaction holds a gap lock, so any insert of its own could deadlock with a checkout.
func (t *timers) lockKeyInMySQL(s session, key string) (timerRow, error) {
	deadline := time.Now().Add(keyWaitMax)

	for {
		rows, err := t.table.lockAtOnce(s, key)
		if len(rows) > 0 {
			return rows[0], err
		}
		if !MySQL.isLockTimeout(err) || time.Now().After(deadline) || !sleep(s.ctx, 50*time.Millisecond) {
			return timerRow{}, err
		}
	}
}

// confirmGone fails unless the missing row means that there is nothing to do.
func (t *timers) confirmGone(s session, call timerCall) error {
	markers, err := t.table.read(s, markerPrefix+call.Token)
	if err != nil {
		return err
	}
	if len(markers) > 0 {
		// Calling the handler again could repeat its writes, and a success would hide that some may be missing.
		return fmt.Errorf("the handler of %q has committed by itself: check whether its work is complete", call.Key)
	}

	return requireStamp(s, call.Database)
}

func (t *timers) runHandler(s session, timer timerRow, stamp string) error {
	definition, err := timer.parse()
	if err != nil {
		return err
	}
	handler, err := t.handlers.get(definition.Handler)
	if err != nil {
		return t.removedHandlerError(definition.Handler, timer)
	}

	stopWatching := t.watchHandler(s, markerPrefix+timer.token, stamp)
	defer stopWatching()
	if err := invoke(s.ctx, func() error { return handler(s.ctx, s.tx, timer.id, definition.Body) }); err != nil {
		return err
	}
	stopWatching()

	removed, err := s.execCounting("DELETE FROM "+t.table.name+" WHERE id = ?", markerPrefix+timer.token)
	if err != nil {
		return fmt.Errorf("%w: %w", errTransactionEnded, err)
	}
	if removed == 0 {
		return errTransactionEnded
	}
	return nil
}

// removedHandlerError names the row, because reconcile would create a deleted task again.
func (t *timers) removedHandlerError(name string, timer timerRow) error {
	condition := "id = '" + timer.id + "'"
	if !plainKey.MatchString(timer.id) {
		condition = "token = '" + strings.ReplaceAll(timer.token, "'", "''") + "'"
	}

	const text = "this application has no timer handler %q. Deploy it again, or cancel the timer: DELETE FROM %s WHERE %s"
	return fmt.Errorf(text, name, t.table.name, condition)
}

// watchHandler lifts the transaction's deadline, and cuts the transaction off only if its marker is no longer locked.
// The returned function must be called before the transaction ends.
func (t *timers) watchHandler(s session, marker, stamp string) (stop func()) {
	if s.watchdog == nil {
		return func() {}
	}
	s.watchdog.pause()

	ctx, cancel := context.WithCancel(s.ctx)
	watch := time.AfterFunc(handlerWatchAfter, func() {
		for t.stamps.probe(ctx, marker, stamp) != lockFree {
			if !sleep(ctx, handlerWatchEvery) {
				return
			}
		}
		// Once the handler has returned, the lock may be free because of the commit.
		if ctx.Err() == nil {
			s.watchdog.cutOff(errTransactionGone)
		}
	})

	return func() {
		watch.Stop()
		cancel()
	}
}
