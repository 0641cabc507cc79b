package xcron

import (
	"net/http"
	"strconv"
	"time"
)

const (
	// Batches are offered only while timers take at most quickTimerMax, because only then is the request a large cost.
	quickTimerMax = 20 * time.Millisecond
	offeredTimers = 16
	// A batch starts no timer after timerBatchMax, so that xcron can give the others to more slots and processes.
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
// It never responds during a timer, because a platform may then freeze the process with that transaction open.
func serveTimerBatch(runs []*Run, serve func(*Run) reply) reply {
	began := time.Now()
	isDone := make([]bool, len(runs))

	for index, run := range runs {
		response := serve(run)
		isBusy := response.status == http.StatusTooManyRequests
		if isBusy && index == 0 {
			return response
		}

		isDone[index] = response.status == http.StatusOK && response.flag == ""
		if isBusy || time.Since(began) >= timerBatchMax {
			break
		}
	}
	return batchReply(runs, isDone)
}
