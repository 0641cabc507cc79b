// Package shop has what the Go applications of the conformance suite share.
package shop

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"xcron"
)

type release struct{ work }
type price struct{ work }

func (release) Kind() string { return "release" }
func (price) Kind() string   { return "price" }

type order struct {
	work
	AfterMs        *time.Duration `json:"after_ms"`
	OverdueAfterMs time.Duration  `json:"overdue_after_ms"`
	HistoryMs      *time.Duration `json:"history_ms"`
	At             time.Time
	Handler        string
	Flow           string
	Retry          xcron.Retry
	Then           work
	Loose          bool
}

// Shop is an application on one database library.
type Shop[Tx any] struct {
	Driver xcron.Driver[Tx]
	// Transact runs a transaction in the library's usual way. The context limits the wait for a connection.
	Transact  func(context.Context, func(Tx) error) error
	AddEffect func(ctx context.Context, tx Tx, name, what string) error
	// NoTransaction is the value that a careless caller could pass for a transaction.
	NoTransaction Tx

	client *xcron.Client
	app    *xcron.App[Tx]
}

// Run serves until SIGTERM. mount returns the handler for the paths under /xcron/.
func (s *Shop[Tx]) Run(mount func(app http.Handler) http.Handler) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	s.client = Must(xcron.NewClient(xcron.ClientConfig{}))
	s.app = Must(xcron.NewApp(s.client, s.Driver, xcron.Config{
		BatchConcurrency: 1,
		URL:              os.Getenv("APP_URL") + "/xcron",
		SignWith:         "shop",
		Secret:           os.Getenv("WEBHOOK_SECRET"),
		Concurrency:      number("TIMERS_CONCURRENCY", "0"),
		ReconcileEvery:   time.Duration(number("RECONCILE_SECS", "3")) * time.Second,
		Lease:            3 * time.Second,
	}))
	s.register()
	if err := s.app.Start(ctx); err != nil {
		log.Fatal(err)
	}

	mux := http.NewServeMux()
	mux.Handle("/xcron/", mount(s.app))
	mux.Handle("/create", action(s.create))
	mux.Handle("/place", action(s.place))
	mux.Handle("/pay", action(s.pay))
	server := &http.Server{Addr: "127.0.0.1:" + os.Getenv("PORT"), Handler: mux}
	go func() { log.Print(server.ListenAndServe()) }()

	<-ctx.Done()
	grace, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	log.Print(server.Shutdown(grace), s.app.Stop(grace))
}

// Unchanged mounts the App without a framework.
func Unchanged(app http.Handler) http.Handler {
	return app
}

func (s *Shop[Tx]) register() {
	doWork := func(ctx context.Context, run *xcron.Run) error { return workOf(run).do(ctx) }
	s.app.Handle("work", doWork)
	s.app.Handle("job", doWork)
	s.app.Handle("credit", s.credit)

	xcron.HandleTimer(s.app, func(ctx context.Context, tx Tx, timer *xcron.Timer[release]) error {
		return s.addEffectAndWork(ctx, tx, timer.Key, "released", timer.Args.work)
	})
	xcron.HandleTimer(s.app, func(ctx context.Context, tx Tx, timer *xcron.Timer[price]) error {
		return s.addEffectAndWork(ctx, tx, timer.Key, "priced", timer.Args.work)
	})
}

func workOf(run *xcron.Run) work {
	var body work
	return *Must(&body, run.Decode(&body))
}

func (s *Shop[Tx]) addEffectAndWork(ctx context.Context, tx Tx, name, what string, body work) error {
	if err := s.AddEffect(ctx, tx, name, what); err != nil {
		return err
	}
	return body.do(ctx)
}

func (s *Shop[Tx]) credit(ctx context.Context, run *xcron.Run) error {
	body := workOf(run)
	if err := body.do(ctx); err != nil {
		return err
	}

	return s.transact(ctx, func(tx Tx) error {
		if err := s.AddEffect(ctx, tx, body.Name, "credited"); err != nil {
			return err
		}
		return s.app.MarkDoneTx(ctx, tx, run)
	})
}

// transact gives up waiting for a connection after two seconds, if the suite has limited the pool.
func (s *Shop[Tx]) transact(ctx context.Context, body func(Tx) error) error {
	if os.Getenv("POOL_SIZE") == "" {
		return s.Transact(ctx, body)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	giveUp := time.AfterFunc(2*time.Second, cancel)

	return s.Transact(ctx, func(tx Tx) error {
		giveUp.Stop()
		return body(tx)
	})
}

func action[Body any](act func(context.Context, Body) (string, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, request *http.Request) {
		defer func() {
			if failure := recover(); failure != nil {
				http.Error(w, fmt.Sprint(failure), http.StatusInternalServerError)
			}
		}()

		var body Body
		if err := json.NewDecoder(request.Body).Decode(&body); err != nil {
			panic(err)
		}
		fmt.Fprint(w, Must(act(request.Context(), body)))
	}
}

func (s *Shop[Tx]) create(ctx context.Context, task xcron.TaskSpec) (string, error) {
	return Must(s.client.CreateTask(ctx, task)).ID, nil
}

func (s *Shop[Tx]) place(ctx context.Context, order order) (string, error) {
	if order.Loose {
		return "", s.schedule(ctx, s.NoTransaction, order)
	}

	return "", s.transact(ctx, func(tx Tx) error {
		if err := s.AddEffect(ctx, tx, order.Name, "placed"); err != nil {
			return err
		}
		if err := s.schedule(ctx, tx, order); err != nil {
			return err
		}
		return order.do(ctx)
	})
}

func (s *Shop[Tx]) schedule(ctx context.Context, tx Tx, order order) error {
	when := xcron.At(order.At)
	if order.AfterMs != nil {
		when = xcron.After(*order.AfterMs * time.Millisecond)
	} else if order.At.IsZero() {
		return nil
	}

	var args xcron.TimerArgs = release{order.Then}
	if order.Handler == "price" {
		args = price{order.Then}
	}

	options := []xcron.TimerOption{
		xcron.WithFlow(order.Flow), xcron.WithRetry(order.Retry), xcron.WithOverdueAfter(order.OverdueAfterMs * time.Millisecond),
	}
	if order.HistoryMs != nil {
		options = append(options, xcron.WithHistory(*order.HistoryMs*time.Millisecond))
	}
	return s.app.ScheduleTx(ctx, tx, order.Name, args, when, options...)
}

func (s *Shop[Tx]) pay(ctx context.Context, order order) (string, error) {
	return "", s.transact(ctx, func(tx Tx) error {
		// A real shop lets the order's state decide. Here that would hide a wrong result of CancelTx.
		if Must(s.app.CancelTx(ctx, tx, order.Name)) {
			return s.addEffectAndWork(ctx, tx, order.Name, "paid", order.work)
		}
		return order.do(ctx)
	})
}
