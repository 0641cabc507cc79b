// The conformance application on net/http and database/sql, for SQLite.
package main

import (
	"context"
	"database/sql"
	"os"

	_ "github.com/mattn/go-sqlite3"

	"conformance/shop"
	"xcron"
)

func main() {
	db := shop.Must(sql.Open("sqlite3", shop.DataSource(os.Getenv("DATABASE_URL"))))
	db.SetMaxOpenConns(shop.PoolSize())

	app := shop.Shop[*sql.Tx]{
		Driver: xcron.NewSQLDriver(db, xcron.SQLite),
		Transact: func(ctx context.Context, body func(*sql.Tx) error) error {
			tx := shop.Must(db.BeginTx(ctx, nil))
			defer tx.Rollback()

			if err := body(tx); err != nil {
				return err
			}
			return tx.Commit()
		},
		AddEffect: func(ctx context.Context, tx *sql.Tx, name, what string) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES (?, ?)", name, what)
			return err
		},
	}
	app.Run(shop.Unchanged)
}
