// The conformance application on net/http and database/sql.
package main

import (
	"context"
	"database/sql"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/mattn/go-sqlite3"

	"conformance/shop"
	"xcron"
)

func main() {
	drivers := map[xcron.Dialect]string{xcron.PostgreSQL: "pgx", xcron.MySQL: "mysql", xcron.SQLite: "sqlite3"}
	dialect, source := shop.Database()
	db := shop.Must(sql.Open(drivers[dialect], source))
	db.SetMaxOpenConns(shop.PoolSize())
	db.SetMaxIdleConns(shop.PoolSize())

	addEffect := "INSERT INTO effects VALUES (?, ?)"
	if dialect == xcron.PostgreSQL {
		addEffect = "INSERT INTO effects VALUES ($1, $2)"
	}

	app := shop.Shop[*sql.Tx]{
		Driver: xcron.NewSQLDriver(db, dialect),
		Transact: func(ctx context.Context, body func(*sql.Tx) error) error {
			tx := shop.Must(db.BeginTx(ctx, nil))
			defer tx.Rollback()

			if err := body(tx); err != nil {
				return err
			}
			return tx.Commit()
		},
		AddEffect: func(ctx context.Context, tx *sql.Tx, name, what string) error {
			_, err := tx.ExecContext(ctx, addEffect, name, what)
			return err
		},
	}
	app.Run(shop.Unchanged)
}
