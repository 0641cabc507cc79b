package xcron

// While a timer's handler runs, its row is renamed to a marker. If the marker is missing afterwards, the transaction
// was rolled back meanwhile. Deleting the row would not show that, because a CancelTx that wins a deadlock deletes it too.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"time"
)

const (
	markerPrefix = "xcron-running-"
	// If a handler wrongly commits its marker, reconcile removes the marker after markerLifetime. The marker must
	// outlast the task's retries and its open failure, because a callback that finds no marker succeeds.
	markerLifetime = 30 * 24 * time.Hour
)

var (
	errKeyLocked        = errors.New("another transaction holds the timer's key")
	errTransactionEnded = errors.New("the timer's transaction ended inside its handler, which may have swallowed an error")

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
		return replyWith(http.StatusInternalServerError, summary(err, 512))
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
	err := t.db.transact(request, func(tx any) error {
		s := t.db.join(ctx, tx)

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
		return t.runHandler(s, *timer)
	})

	if errors.Is(err, errKeyLocked) {
		return replyWith(http.StatusConflict, err.Error()), nil
	}
	return response, err
}

// placeMarker returns nil if no row has the callback's key and token.
func (t *timers) placeMarker(s session, call timerCall) (*timerRow, error) {
	rename := "UPDATE " + t.table.name + " SET id = ?, token = '', check_ms = ? WHERE id = "
	args := []any{markerPrefix + call.Token, msFromNow(markerLifetime), call.Key}

	if t.db.dialect == PostgreSQL {
		// Nearly every callback finds its row committed and unlocked, and then needs one statement instead of four.
		unlocked := "(SELECT id FROM " + t.table.name + " WHERE id = ? AND token = ? FOR UPDATE SKIP LOCKED)"
		timer := &timerRow{id: call.Key, token: call.Token}

		err := s.scan(rename+unlocked+" RETURNING definition", append(args, call.Token), &timer.definition)
		if err != sql.ErrNoRows {
			return timer, t.table.explain(s, err)
		}
	}

	stored, err := t.table.lockQuickly(s, timerRow{id: call.Key})
	switch {
	case err != nil:
		return nil, err
	case stored.token == call.Token:
		return &stored, s.exec(rename+"?", args...)
	case stored.token == "":
		return nil, t.table.delete(s, call.Key)
	default:
		return nil, nil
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

	if call.Database == "" {
		return nil
	}
	current, err := t.fingerprints.of(s)
	if err != nil || current == call.Database {
		return err
	}
	return requireRecorded(s, call.Database)
}

func (t *timers) runHandler(s session, timer timerRow) error {
	definition, err := timer.parse()
	if err != nil {
		return err
	}
	handler, err := t.handlers.get(definition.Handler)
	if err != nil {
		return err
	}

	if err := invoke(s.ctx, func() error { return handler(s.ctx, s.tx, timer.id, definition.Body) }); err != nil {
		return err
	}

	removed, err := s.execCounting("DELETE FROM "+t.table.name+" WHERE id = ?", markerPrefix+timer.token)
	if err != nil {
		return fmt.Errorf("%w: %w", errTransactionEnded, err)
	}
	if removed == 0 {
		return errTransactionEnded
	}
	return nil
}
