// Releases the orders of `timers-drain` with River, each with one update in its own transaction.
// Usage: river CONNECTIONS each|batch
//
// With `each`, a job completes in its order's transaction, which gives the guarantee of a transactional timer.
// With `batch`, River completes jobs together afterwards. A crash would then repeat their updates.
//
// River fetches only as many jobs as it has idle workers. So it gets 1,000 workers, which share the connections, and a
// short cooldown. The jobs wait for their time in the state "available", which spares them the cycle of its scheduler.
package main

import (
	"context"
	"log"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

type release struct{ Order string }

func (release) Kind() string { return "release" }

type worker struct {
	river.WorkerDefaults[release]
	pool          *pgxpool.Pool
	completesEach bool
	unfinished    sync.WaitGroup
}

func (w *worker) Work(ctx context.Context, job *river.Job[release]) error {
	defer w.unfinished.Done()

	return pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error {
		must(tx.Exec(ctx, "UPDATE orders SET runs = runs + 1, ran_at = clock_timestamp() WHERE id = $1", job.Args.Order))
		if w.completesEach {
			must(river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job))
		}
		return nil
	})
}

func main() {
	ctx := context.Background()
	url := os.Getenv("DATABASE_URL")
	releaser := &worker{pool: must(pgxpool.New(ctx, url+"?pool_max_conns="+os.Args[1])), completesEach: os.Args[2] == "each"}
	workers := river.NewWorkers()
	river.AddWorker(workers, releaser)

	// River has its own pool, so that a fetch never waits behind the workers.
	pool := must(pgxpool.New(ctx, url))
	driver := riverpgxv5.New(pool)
	must(must(rivermigrate.New(driver, nil)).Migrate(ctx, rivermigrate.DirectionUp, nil))
	client := must(river.NewClient(driver, &river.Config{
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 1000}},
		FetchCooldown:     20 * time.Millisecond,
		FetchPollInterval: 20 * time.Millisecond,
		Workers:           workers,
	}))

	var jobs []river.InsertManyParams
	var id string
	var due time.Time
	must(pgx.ForEachRow(must(pool.Query(ctx, "SELECT id, due_at FROM orders")), []any{&id, &due}, func() error {
		jobs = append(jobs, river.InsertManyParams{Args: release{Order: id}})
		return nil
	}))
	releaser.unfinished.Add(must(client.InsertManyFast(ctx, jobs)))
	must(pool.Exec(ctx, "UPDATE river_job SET scheduled_at = $1", due))
	must(pool.Exec(ctx, "VACUUM ANALYZE"))

	if err := client.Start(ctx); err != nil {
		log.Fatal(err)
	}
	if time.Now().After(due) {
		log.Fatal("the jobs came due before they were stored: raise --slowdown")
	}
	releaser.unfinished.Wait()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
