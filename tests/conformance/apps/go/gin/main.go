// The conformance application on Gin and GORM, for MySQL and PostgreSQL.
package main

import (
	"context"
	"net/http"

	"github.com/gin-gonic/gin"
	"gorm.io/driver/mysql"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"conformance/shop"
	"xcron"
	"xcron/xcrongorm"
)

type effect struct {
	Name string
	What string
}

func main() {
	dialect, source := shop.Database()
	dialector := mysql.Open(source)
	if dialect == xcron.PostgreSQL {
		dialector = postgres.Open(source)
	}

	db := shop.Must(gorm.Open(dialector, &gorm.Config{PrepareStmt: true}))
	pool := shop.Must(db.DB())
	pool.SetMaxOpenConns(shop.PoolSize())
	pool.SetMaxIdleConns(shop.PoolSize())

	app := shop.Shop[*gorm.DB]{
		Driver:        xcrongorm.New(db),
		NoTransaction: db,
		Transact: func(ctx context.Context, body func(*gorm.DB) error) error {
			return db.WithContext(ctx).Transaction(body)
		},
		AddEffect: func(ctx context.Context, tx *gorm.DB, name, what string) error {
			return tx.WithContext(ctx).Create(&effect{Name: name, What: what}).Error
		},
	}
	app.Run(mount)
}

func mount(app http.Handler) http.Handler {
	router := gin.New()
	router.POST("/xcron/:name", gin.WrapH(app))
	return router
}
