// A shop that releases unpaid orders and clears each day's payments. ../README.md shows how to run it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"xcron"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	exitOn(err)
	client, err := xcron.NewClient(xcron.ClientConfig{}) // reads XCRON_API and XCRON_TOKEN
	exitOn(err)
	shop, err := OpenShop(ctx, pool, client, xcron.Config{
		URL:    os.Getenv("APP_URL") + "/xcron",
		Secret: os.Getenv("WEBHOOK_SECRET"),
	})
	exitOn(err)

	server := &http.Server{Addr: os.Getenv("LISTEN"), Handler: shop.routes(), ReadHeaderTimeout: 10 * time.Second}
	go func() {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()

	<-ctx.Done()
	grace, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	exitOn(errors.Join(server.Shutdown(grace), shop.app.Stop(grace)))
}

// Add your own authentication to the routes of orders. The App checks xcron's signature itself.
func (s *Shop) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/xcron/", s.app)

	mux.HandleFunc("POST /orders", func(w http.ResponseWriter, r *http.Request) {
		id, err := s.Place(r.Context())
		respond(w, id, err)
	})
	mux.HandleFunc("POST /orders/{id}/pay", func(w http.ResponseWriter, r *http.Request) {
		id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
		if err != nil {
			http.NotFound(w, r)
			return
		}
		state, err := s.Pay(r.Context(), id)
		respond(w, state, err)
	})
	return mux
}

func respond(w http.ResponseWriter, result any, err error) {
	switch {
	case err == nil:
		fmt.Fprintln(w, result)
	case errors.Is(err, pgx.ErrNoRows):
		http.Error(w, "no such order", http.StatusNotFound)
	default:
		log.Print(err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}

func exitOn(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
