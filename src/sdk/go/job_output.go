package xcron

import (
	"context"
	"errors"
	"net/http"
	"time"

	"xcron/internal/tail"
)

const (
	outputPoll     = 500 * time.Millisecond
	outputInterval = 3 * time.Second
	outputTimeout  = 3 * time.Second
	// Unchanged output is sent again, because a failover loses it.
	outputRepeat = 10 * time.Second
	// outputPause follows a refusal, which an immediate repeat would get again.
	outputPause = time.Minute
)

// sendOutput sends the end of the job's log until ctx ends. Nothing waits for it, and its failures affect nothing else.
func (j *job) sendOutput(ctx context.Context) {
	client := j.reporter.client.with(outputTimeout, 0)
	endpoint := client.current.Load()

	var sentLines int
	var sentAt time.Time
	for pause := outputPoll; sleep(ctx, pause); {
		pause = outputPoll
		text, lines := j.output.Tail(tail.BytesMax)
		if lines == 0 || lines == sentLines && time.Since(sentAt) < outputRepeat {
			continue
		}

		body := Object{"output": text, "lines": lines, "claimant": j.reporter.claimant}
		update := &call{method: http.MethodPost, path: *j.reporter.accepted.Load() + "/output", body: body}
		err := update.prepare()
		if err == nil {
			err = client.attempt(ctx, endpoint, update)
		}

		pause = outputInterval
		var refusal *APIError
		switch {
		case err == nil:
			sentLines = lines
			sentAt = time.Now()
		case errors.As(err, &refusal) && refusal.Status < 500:
			pause = outputPause
		default:
			endpoint = (endpoint + 1) % int64(len(client.config.Endpoints))
		}
	}
}
