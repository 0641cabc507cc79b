// Package drivers tests the Go SDK's drivers on real databases. It is outside the SDK, which has no dependencies.
// scripts/sdk-go.sh provides the databases in POSTGRESQL_URL, MARIADB_URL and SQLITE_URL.
package drivers

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"conformance/shop"
	"xcron"
	"xcron/xcrontest"
)

const addEffect = "INSERT INTO effects VALUES ('order', 'released')"

type release struct{ Note string }

func (release) Kind() string { return "release" }

func open(t *testing.T, driver, variable string) *sql.DB {
	if os.Getenv(variable) == "" {
		t.Fatalf("%s is not set: run scripts/sdk-go.sh", variable)
	}

	db := shop.Must(sql.Open(driver, shop.DataSource(os.Getenv(variable))))
	t.Cleanup(func() { db.Close() })
	return db
}

func expect(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

// fixture is an App with empty tables, on a node with a frozen clock.
type fixture[Tx any] struct {
	t      *testing.T
	db     *sql.DB
	driver xcron.Driver[Tx]
	config xcron.Config
	node   *xcrontest.Node
	server *httptest.Server
	app    *xcron.App[Tx]
}

func start[Tx any](t *testing.T, db *sql.DB, driver xcron.Driver[Tx]) *fixture[Tx] {
	for _, statement := range []string{"DROP TABLE xcron_timers", "DROP TABLE xcron_runs", "DELETE FROM effects"} {
		shop.Must(db.Exec(statement))
	}

	f := &fixture[Tx]{t: t, db: db, driver: driver, node: xcrontest.Start(t), server: httptest.NewUnstartedServer(nil)}
	f.config = xcron.Config{
		URL:             "http://" + f.server.Listener.Addr().String(),
		SignWith:        "shop",
		Secret:          f.node.Secret("shop"),
		ScheduleTimeout: time.Minute,
		Logger:          slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	f.app = shop.Must(xcron.NewApp(f.node.Client, driver, f.config))
	f.server.Config.Handler = f.app
	f.server.Start()
	t.Cleanup(f.server.Close)
	t.Cleanup(func() { f.app.Stop(context.Background()) })

	expect(t, f.app.CreateTables(t.Context()), nil)
	expect(t, f.app.Start(t.Context()), nil)
	return f
}

// schedule commits even if ScheduleTx fails, and returns that error.
func (f *fixture[Tx]) schedule(key string, args xcron.TimerArgs, when xcron.Schedule, options ...xcron.TimerOption) (err error) {
	expect(f.t, f.driver.Transact(f.t.Context(), func(tx Tx) error {
		err = f.app.ScheduleTx(f.t.Context(), tx, key, args, when, options...)
		return nil
	}), nil)
	return err
}

func (f *fixture[Tx]) expectRows(table string, want int) {
	f.t.Helper()

	var got int
	expect(f.t, f.db.QueryRow("SELECT COUNT(*) FROM "+table).Scan(&got), nil)
	if got != want {
		f.t.Fatalf("%s has %d rows, want %d", table, got, want)
	}
}

// releasesOnce runs a handler that meets a mishap on its first call, and then writes whatever the errors.
func (f *fixture[Tx]) releasesOnce(wantCalls int32, mishap func(Tx)) {
	var calls atomic.Int32
	xcron.HandleTimer(f.app, func(ctx context.Context, tx Tx, _ *xcron.Timer[release]) error {
		if calls.Add(1) == 1 {
			mishap(tx)
		}
		f.driver.Exec(ctx, tx, addEffect)
		return nil
	})
	expect(f.t, f.schedule("order", release{}, xcron.After(time.Minute)), nil)

	f.node.Advance(time.Hour)
	expect(f.t, f.app.Stop(f.t.Context()), nil)

	f.expectRows("effects", 1)
	f.expectRows("xcron_timers", 0)
	if calls.Load() != wantCalls {
		f.t.Fatalf("the handler had %d calls, want %d", calls.Load(), wantCalls)
	}
}
