package xcron

import (
	"net/http"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	// Batches are offered only while timers take at most quickTimerMax, because only then is the request a large cost.
	quickTimerMax = 20 * time.Millisecond
	offeredTimers = 16
	// A batch gets its response within timerBatchMax, so that a slow handler cannot hold back the batch's other timers.
	timerBatchMax = 500 * time.Millisecond
)

// setPace sets the headers from which xcron learns how fast it can send timers.
func setPace(response, request http.Header, status int, spent time.Duration) {
	response.Set("Xcron-Handler-Ms", strconv.FormatInt(spent.Milliseconds(), 10))

	timerCount, err := strconv.Atoi(request.Get("Xcron-Batch"))
	if err != nil {
		timerCount = 1
	}
	if status == http.StatusOK && spent <= quickTimerMax*time.Duration(timerCount) {
		response.Set("Xcron-Batch-Max", strconv.Itoa(offeredTimers))
	}
}

// serveTimerBatch runs the timers one after another, each in its own slot and transaction. xcron sends those that
// the response lists as failed again alone, so every reply but a plain success is left to that callback.
func serveTimerBatch(runs []*Run, serve func(*Run) reply) reply {
	var hasStarted, isBusy atomic.Bool

	serveUnlessBusy := func(run *Run) reply {
		if isBusy.Load() {
			return replyFailed
		}

		response := serve(run)
		if response.status == http.StatusTooManyRequests {
			isBusy.Store(true)
		} else {
			hasStarted.Store(true)
		}

		if response.flag != "" {
			return replyFailed
		}
		return response
	}
	response := serveBatch(runs, serveUnlessBusy, timerBatchMax, 1)

	if isBusy.Load() && !hasStarted.Load() {
		return replyWith(http.StatusTooManyRequests, "this process has no free slot for a timer").withFlag("Xcron-Busy")
	}
	return response
}
