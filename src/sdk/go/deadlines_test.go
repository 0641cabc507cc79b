package xcron_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"xcron"
)

// fakePostgreSQL has one due timer. It goes silent at the first step that starts with silentAt.
type fakePostgreSQL struct {
	silentAt string
	// silence ends with the test. Like MySQL's commit, a silent step ignores its context.
	silence context.Context

	hasBeenSilent  atomic.Bool
	isMarkerLocked bool
	commits        atomic.Int32
}

type lockTimeout struct{}

func (lockTimeout) Error() string    { return "lock timeout" }
func (lockTimeout) SQLState() string { return "55P03" }

func (db *fakePostgreSQL) step(name string) {
	if db.silentAt != "" && strings.HasPrefix(name, db.silentAt) && !db.hasBeenSilent.Swap(true) {
		<-db.silence.Done()
	}
}

func (db *fakePostgreSQL) Dialect() xcron.Dialect { return xcron.PostgreSQL }

func (db *fakePostgreSQL) Transact(_ context.Context, work func(int) error) error {
	db.step("BEGIN")
	if err := work(0); err != nil {
		return err
	}

	db.step("COMMIT")
	db.commits.Add(1)
	return nil
}

func (db *fakePostgreSQL) Exec(_ context.Context, _ int, statement string, _ ...any) (int64, error) {
	db.step(statement)
	return 1, nil
}

func (db *fakePostgreSQL) Query(_ context.Context, _ int, statement string, _ ...any) (xcron.Rows, error) {
	db.step(statement)
	if db.isMarkerLocked && strings.HasPrefix(statement, "INSERT") {
		return nil, lockTimeout{}
	}
	return &definitionRow{}, nil
}

// definitionRow is one row, whose first column is the timer's definition.
type definitionRow struct{ isRead bool }

func (r *definitionRow) Next() bool { return !r.isRead }
func (*definitionRow) Err() error   { return nil }
func (*definitionRow) Close() error { return nil }

func (r *definitionRow) Scan(targets ...any) error {
	r.isRead = true
	*targets[0].(*string) = `{"handler": "release"}`
	return nil
}

type release struct{}

func (release) Kind() string { return "release" }

// appOn returns an App with one slot.
func appOn(db xcron.Driver[int], handler func(context.Context)) *xcron.App[int] {
	client := fakeClient(func(*http.Request) (int, string) { return 200, `{"frozen": true}` })
	config := xcron.Config{Secret: secret, Logger: quiet, URL: "http://shop.test/xcron", SignWith: "shop", ProcessConcurrency: 1}

	app := must(xcron.NewApp(client, db, config))
	xcron.HandleTimer(app, func(ctx context.Context, _ int, _ *xcron.Timer[release]) error {
		handler(ctx)
		return nil
	})
	return app
}

func sendTimer(app http.Handler) *httptest.ResponseRecorder {
	request := callback("run", `{"key": "order", "token": "0f", "handler": "release"}`)
	request.URL.Path = "/xcron/timers"
	return send(app, request)
}

func TestASilentDatabaseKeepsNoSlot(t *testing.T) {
	for _, step := range []string{"BEGIN", "UPDATE", "DELETE", "COMMIT"} {
		synctest.Test(t, func(t *testing.T) {
			app := appOn(&fakePostgreSQL{silentAt: step, silence: t.Context()}, func(context.Context) {})

			contains(t, sendTimer(app).Body, "did not respond within 10 s")
			equal(t, sendTimer(app).Code, 200)
		})
	}
}

func TestATransactionThatWasCutOffNeverCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silence, endSilence := context.WithCancel(t.Context())
		db := &fakePostgreSQL{silentAt: "DELETE", silence: silence}
		sendTimer(appOn(db, func(context.Context) {}))

		endSilence()
		synctest.Wait()

		equal(t, db.commits.Load(), 0)
	})
}

func TestAHandlerHasNoTimeLimitWhileItsTransactionLives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		app := appOn(&fakePostgreSQL{isMarkerLocked: true}, func(context.Context) { time.Sleep(time.Hour) })

		equal(t, sendTimer(app).Code, 200)
	})
}

func TestAHandlerWhoseTransactionIsGoneIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := &fakePostgreSQL{}
		app := appOn(db, func(ctx context.Context) { <-ctx.Done() })

		contains(t, sendTimer(app).Body, "transaction is gone")
		synctest.Wait()
		equal(t, db.commits.Load(), 0)
	})
}

// silentUntilCancelled is a database whose queries end only with their context.
type silentUntilCancelled struct{ *fakePostgreSQL }

func (silentUntilCancelled) Query(ctx context.Context, _ int, _ string, _ ...any) (xcron.Rows, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestAStatementInTheCallersTransactionHasADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		app := appOn(silentUntilCancelled{&fakePostgreSQL{}}, nil)

		_, err := app.CancelTx(context.Background(), 0, "order")

		contains(t, err, "did not respond within 60 s")
	})
}

func TestABatchWaitsForItsRunningTimer(t *testing.T) {
	// With a retry, the batch comes from tasks with callback.batch.
	for _, attempt := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			db := &fakePostgreSQL{isMarkerLocked: true}
			app := appOn(db, func(context.Context) { time.Sleep(time.Minute) })

			const run = `{"id": %q, "task": "timer", "attempt": %d, "body": {"key": "order", "token": "0f"}}`
			request := callback("batch", fmt.Sprintf("["+run+", "+run+"]", "slow", attempt, "next", attempt))
			request.URL.Path = "/xcron/timers"
			request.Header.Set("Xcron-Batch", "2")
			request.Header.Set("Xcron-Timeout", "10")

			contains(t, send(app, request).Body, `{"failed":["next"]}`)
			equal(t, db.commits.Load(), 1)
		})
	}
}
