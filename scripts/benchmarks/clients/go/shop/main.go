// One instance of the shop that `timers-drain` measures. Unless CONCURRENCY is set, the SDK has its default options.
// Usage: shop HOST:PORT
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"xcron"
	"xcron/xcronpgx"
)

type release struct{}

func (release) Kind() string { return "release" }

type order struct {
	ID   string
	Kind string
	Due  float64
}

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL")+"?pool_max_conns="+os.Getenv("POOL_SIZE"))
	check(err)
	client, err := xcron.NewClient(xcron.ClientConfig{})
	check(err)
	concurrency, err := strconv.Atoi(cmp.Or(os.Getenv("CONCURRENCY"), "0"))
	check(err)

	app, err := xcron.NewApp(client, xcronpgx.New(pool), xcron.Config{
		URL:         os.Getenv("APP_URL") + "/xcron",
		SignWith:    "shop",
		Secret:      os.Getenv("WEBHOOK_SECRET"),
		Concurrency: concurrency,
	})
	check(err)
	xcron.HandleTimer(app, func(ctx context.Context, tx pgx.Tx, timer *xcron.Timer[release]) error {
		_, err := tx.Exec(ctx, "UPDATE orders SET runs = runs + 1, ran_at = clock_timestamp() WHERE id = $1", timer.Key)
		return err
	})
	check(app.Start(ctx))

	http.Handle("/xcron/", app)
	http.HandleFunc("/{$}", func(http.ResponseWriter, *http.Request) {})
	http.HandleFunc("/place", func(_ http.ResponseWriter, request *http.Request) {
		var placed order
		check(json.NewDecoder(request.Body).Decode(&placed))
		check(pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return place(ctx, app, tx, placed) }))
	})
	check(http.ListenAndServe(os.Args[1], nil))
}

func place(ctx context.Context, app *xcron.App[pgx.Tx], tx pgx.Tx, placed order) error {
	due := time.UnixMilli(int64(placed.Due * 1000))
	if _, err := tx.Exec(ctx, "INSERT INTO orders VALUES ($1, $2, $3)", placed.ID, placed.Kind, due); err != nil {
		return err
	}
	return app.ScheduleTx(ctx, tx, placed.ID, release{}, xcron.At(due))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
