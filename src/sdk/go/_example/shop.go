package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"xcron"
	"xcron/xcronpgx"
)

const schema = "CREATE TABLE IF NOT EXISTS orders (id BIGSERIAL PRIMARY KEY, state TEXT NOT NULL)"

// Release has the arguments of a timer. Its kind selects the handler.
type Release struct {
	Order int64 `json:"order"`
}

func (Release) Kind() string { return "release" }

type Shop struct {
	pool *pgxpool.Pool
	app  *xcron.App[pgx.Tx]
}

func OpenShop(ctx context.Context, pool *pgxpool.Pool, client *xcron.Client, config xcron.Config) (*Shop, error) {
	app, err := xcron.NewApp(client, xcronpgx.New(pool), config)
	if err != nil {
		return nil, err
	}

	shop := &Shop{pool: pool, app: app}
	xcron.HandleTimer(app, shop.release)
	app.Handle("clearing", shop.clear)

	// In production, your migrations can create these tables instead.
	if _, err := pool.Exec(ctx, schema); err != nil {
		return nil, err
	}
	if err := app.CreateTables(ctx); err != nil {
		return nil, err
	}
	return shop, app.Start(ctx)
}

func (s *Shop) Place(ctx context.Context) (id int64, err error) {
	err = pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if err := tx.QueryRow(ctx, "INSERT INTO orders (state) VALUES ('unpaid') RETURNING id").Scan(&id); err != nil {
			return err
		}
		return s.app.ScheduleTx(ctx, tx, fmt.Sprint("order-", id), Release{Order: id}, xcron.After(30*time.Minute))
	})
	return id, err
}

func (s *Shop) release(ctx context.Context, tx pgx.Tx, timer *xcron.Timer[Release]) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	_, err := tx.Exec(ctx, "UPDATE orders SET state = 'released' WHERE id = $1 AND state = 'unpaid'", timer.Args.Order)
	return err
}

// Pay returns "paid", or "released" if the payment came too late.
func (s *Shop) Pay(ctx context.Context, id int64) (state string, err error) {
	err = pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		// Cancel first. The handler also locks the timer before the order, so the two cannot deadlock.
		if _, err := s.app.CancelTx(ctx, tx, fmt.Sprint("order-", id)); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, "UPDATE orders SET state = 'paid' WHERE id = $1 AND state = 'unpaid'", id); err != nil {
			return err
		}
		return tx.QueryRow(ctx, "SELECT state FROM orders WHERE id = $1", id).Scan(&state)
	})
	return state, err
}

func (s *Shop) clear(ctx context.Context, run *xcron.Run) error {
	run.Logf("clearing %s", run.Period)

	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		// Write the day's results through tx here. MarkDoneTx makes them commit only once.
		return s.app.MarkDoneTx(ctx, tx, run)
	})
}
