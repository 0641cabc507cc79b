package xcron

import (
	"cmp"
	"net/http"
	"time"
)

// callbackTimeoutMax is the longest that xcron waits for a response.
const callbackTimeoutMax = 10 * time.Minute

type batchedResult struct {
	run    *Run
	isDone bool
	took   time.Duration
}

// serveBatch starts a run only if it should end within 80% of the request's timeout, judging by the slowest so far.
// It responds by 90%, and lists the unfinished runs as failed. Timers hold transactions, so it waits for those.
func serveBatch(runs []*Run, serve func(*Run) reply, timeout time.Duration, concurrency int, areTimers bool) reply {
	timeout = cmp.Or(timeout, callbackTimeoutMax)
	workUntil := time.Now().Add(timeout / 10 * 8)

	var mustRespond <-chan time.Time
	if !areTimers {
		mustRespond = time.After(timeout / 10 * 9)
	}

	results := make(chan batchedResult, len(runs))
	start := func(run *Run) {
		began := time.Now()
		isDone := serve(run).status == http.StatusOK
		results <- batchedResult{run: run, isDone: isDone, took: time.Since(began)}
	}

	done := map[*Run]bool{}
	waiting := runs
	running := 0
	var slowest time.Duration
	for {
		for len(waiting) > 0 && running < concurrency && slowest < time.Until(workUntil) {
			go start(waiting[0])
			waiting = waiting[1:]
			running++
		}
		if running == 0 {
			return batchReply(runs, done)
		}

		select {
		case result := <-results:
			running--
			done[result.run] = result.isDone
			slowest = max(slowest, result.took)
		case <-mustRespond:
			return batchReply(runs, done)
		}
	}
}

func batchReply(runs []*Run, done map[*Run]bool) reply {
	failed := []string{}
	for _, run := range runs {
		if !done[run] {
			failed = append(failed, run.ID)
		}
	}
	return reply{status: http.StatusOK, body: Object{"failed": failed}}
}
