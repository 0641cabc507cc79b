// The conformance application on net/http and pgx.
package main

import (
	"context"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"conformance/shop"
	"xcron/xcronpgx"
)

func main() {
	config := shop.Must(pgxpool.ParseConfig(os.Getenv("DATABASE_URL")))
	config.MaxConns = int32(shop.PoolSize())
	pool := shop.Must(pgxpool.NewWithConfig(context.Background(), config))

	app := shop.Shop[pgx.Tx]{
		Driver: xcronpgx.New(pool),
		Transact: func(ctx context.Context, body func(pgx.Tx) error) error {
			return pgx.BeginFunc(ctx, pool, body)
		},
		AddEffect: func(ctx context.Context, tx pgx.Tx, name, what string) error {
			_, err := tx.Exec(ctx, "INSERT INTO effects VALUES ($1, $2)", name, what)
			return err
		},
	}
	app.Run(shop.Unchanged)
}
