package drivers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"conformance/shop"
	"xcron"
	"xcron/xcronpgx"
)

func onPostgreSQL(t *testing.T) *fixture[*sql.Tx] {
	db := open(t, "pgx", "POSTGRESQL_URL")
	return start(t, db, xcron.NewSQLDriver(db, xcron.PostgreSQL))
}

func onPgx(t *testing.T) *fixture[pgx.Tx] {
	db := open(t, "pgx", "POSTGRESQL_URL")
	pool := shop.Must(pgxpool.New(t.Context(), os.Getenv("POSTGRESQL_URL")))
	t.Cleanup(pool.Close)
	return start(t, db, xcronpgx.New(pool))
}

func TestASwallowedErrorInPgxCommitsNothing(t *testing.T) {
	onPgx(t).releasesOnce(2, func(tx pgx.Tx) { tx.Exec(t.Context(), "SELECT 1/0") })
}

func TestARollbackInAHandlerCommitsNothing(t *testing.T) {
	onPostgreSQL(t).releasesOnce(2, func(tx *sql.Tx) { tx.Rollback() })
}

func TestATransactionOutlivesItsRequest(t *testing.T) {
	f := onPostgreSQL(t)

	f.releasesOnce(1, func(*sql.Tx) {
		f.server.CloseClientConnections()
		time.Sleep(100 * time.Millisecond)
	})
}

type unhandled struct{}

func (unhandled) Kind() string { return "unhandled" }

func TestABadTimerLeavesNoRow(t *testing.T) {
	f := onPgx(t)
	xcron.HandleTimer(f.app, func(context.Context, pgx.Tx, *xcron.Timer[release]) error { return nil })
	later := xcron.After(time.Hour)

	for want, err := range map[string]error{
		"trailing space":  f.schedule("order ", release{}, later),
		"no handler":      f.schedule("order", unhandled{}, later),
		"16000 bytes":     f.schedule("order", release{strings.Repeat("x", 16_000)}, later),
		"runs once":       f.schedule("order", release{}, xcron.Every(time.Hour)),
		"unset time.Time": f.schedule("order", release{}, xcron.At(time.Time{})),
		"flow":            f.schedule("order", release{}, later, xcron.WithFlow("no such name")),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q is not in the error %v", want, err)
		}
	}
	f.expectRows("xcron_timers", 0)
}

func TestATransactionInAnotherSchemaIsRefused(t *testing.T) {
	f := onPostgreSQL(t)
	tx := shop.Must(f.db.Begin())
	defer tx.Rollback()

	shop.Must(tx.Exec("CREATE SCHEMA tenant; SET LOCAL search_path = tenant"))
	shop.Must(tx.Exec(string(shop.Must(os.ReadFile("../../../../../src/sdk/sql/postgresql.sql")))))

	// A comparison that takes too long accepts the timer, so a busy machine may need another App.
	var err error
	for tries := 0; err == nil && tries < 10; tries++ {
		app := shop.Must(xcron.NewApp(f.node.Client, f.driver, f.config))
		err = app.ScheduleTx(t.Context(), tx, "order", release{}, xcron.After(time.Hour))
	}
	expect(t, err, xcron.ErrWrongDatabase)
}

// moveToFakeNode replaces the App with one whose node gives the same response to every request.
func (f *fixture[Tx]) moveToFakeNode(status int, body string) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }))
	f.t.Cleanup(node.Close)

	f.app.Stop(f.t.Context())
	client := shop.Must(xcron.NewClient(xcron.ClientConfig{Endpoints: []string{node.URL}}))
	f.app = shop.Must(xcron.NewApp(client, f.driver, f.config))
}

func TestATokenThatCannotReadTheFlowFailsStart(t *testing.T) {
	f := onPgx(t)
	f.moveToFakeNode(403, `{"status": 403, "code": "forbidden", "certainty": "not_done", "retry": "never"}`)

	var refusal *xcron.APIError
	if err := f.app.Start(t.Context()); !errors.As(err, &refusal) || refusal.Code != "forbidden" {
		t.Fatalf("got the error %v, want xcron's refusal", err)
	}
}

func TestReconcileCreatesTheTasksOfAnOutage(t *testing.T) {
	const overOnePage = 260
	f := onPgx(t)
	f.moveToFakeNode(502, "")
	expect(t, f.app.Start(t.Context()), nil)
	for order := range overOnePage {
		expect(t, f.schedule(fmt.Sprint(order), release{}, xcron.After(time.Hour)), nil)
	}

	recovered := shop.Must(xcron.NewApp(f.node.Client, f.driver, f.config))
	// Each call has a time limit, which a busy machine can reach.
	for range 5 {
		recovered.Reconcile(t.Context())
	}

	f.expectRows("xcron_timers WHERE arms = 0 AND check_ms > due_ms", overOnePage)
	tokens := shop.Must(f.db.Query("SELECT token FROM xcron_timers"))
	defer tokens.Close()
	for tokens.Next() {
		var token string
		expect(t, tokens.Scan(&token), nil)
		shop.Must(f.node.Client.GetTask(t.Context(), "timer-"+token+"-0"))
	}
}
