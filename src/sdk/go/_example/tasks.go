package main

import (
	"context"
	"time"

	"xcron"
)

// PollBank calls the handler "poll" five seconds after its previous run has ended.
// To make each run a long job, give the callback a Completion with a Timeout and a Heartbeat.
func PollBank(ctx context.Context, client *xcron.Client, appURL string) error {
	_, err := client.PutTask(ctx, xcron.TaskSpec{
		ID:       "poll-bank",
		Schedule: xcron.FixedDelay(5 * time.Second),
		Callback: xcron.Callback{URL: appURL + "/xcron/poll", Timeout: xcron.Duration(time.Minute)},
	})
	return err
}
