package xcron_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"xcron"
	"xcron/xcrontest"
)

// taskFor serves a handler, and returns a task that calls it in an hour.
func taskFor(t *testing.T, node *xcrontest.Node, handler xcron.Handler) xcron.TaskSpec {
	receiver := must(xcron.NewReceiver(node.Client, xcron.Config{Secret: node.Secret("shop"), Logger: quiet}))
	receiver.Handle("work", handler)

	server := httptest.NewServer(receiver)
	t.Cleanup(server.Close)
	t.Cleanup(func() { receiver.Stop(t.Context()) })

	callback := xcron.Callback{URL: server.URL + "/work", SignWith: "shop"}
	return xcron.TaskSpec{ID: "task", Schedule: xcron.After(time.Hour), Callback: callback}
}

func TestPuttingATaskThatWasReadKeepsItsDefinition(t *testing.T) {
	node := xcrontest.Start(t)
	task := taskFor(t, node, succeed)
	task.Schedule = xcron.Cron("0 1 * * *", "Asia/Shanghai")
	task.Period = xcron.Object{"unit": "day"}
	task.Retry = xcron.Retry{Preset: "patient"}
	task.OverdueAfter = xcron.Duration(15*24*time.Hour + 90*time.Minute)
	task.Callback.Body = xcron.Object{"order": json.Number("9007199254740993")}
	must(node.Client.CreateTask(t.Context(), task))

	read := must(node.Client.GetTask(t.Context(), task.ID))
	must(node.Client.PutTask(t.Context(), read.TaskSpec, xcron.IfMatch(read.Revision)))

	equal(t, read.OverdueAfter, task.OverdueAfter)
	equal(t, read.Callback.Body, task.Callback.Body)
	equal(t, must(node.Client.GetTask(t.Context(), task.ID)).TaskSpec, read.TaskSpec)
}

func TestPuttingATimerThatWasReadKeepsItsDueTime(t *testing.T) {
	node := xcrontest.Start(t)
	must(node.Client.CreateTask(t.Context(), taskFor(t, node, succeed)))
	node.Advance(20 * time.Minute)

	read := must(node.Client.GetTask(t.Context(), "task"))
	read.Name = "edited"
	must(node.Client.PutTask(t.Context(), read.TaskSpec))

	equal(t, must(node.Client.GetTask(t.Context(), "task")).NextDueAt, read.NextDueAt)
}

func TestAPutSetsAndRemovesAFixedDelay(t *testing.T) {
	node := xcrontest.Start(t)
	task := taskFor(t, node, succeed)

	for _, schedule := range []xcron.Schedule{xcron.FixedDelay(5 * time.Second), xcron.Every(5 * time.Second)} {
		task.Schedule = schedule
		task.Delivery = "at_least_once"
		must(node.Client.PutTask(t.Context(), task))

		equal(t, must(node.Client.GetTask(t.Context(), task.ID)).Schedule.FixedDelay, schedule.FixedDelay)
	}
}

func TestADeletedTaskIsNotFound(t *testing.T) {
	node := xcrontest.Start(t)
	must(node.Client.CreateTask(t.Context(), taskFor(t, node, succeed)))

	deleted := must(node.Client.DeleteTask(t.Context(), "task"))
	_, err := node.Client.GetTask(t.Context(), "task")

	equal(t, *deleted, xcron.DeleteResult{Deleted: true, Fired: "no"})
	equal(t, errors.Is(err, xcron.ErrNotFound), true)
}

func TestEachItemOfABatchHasItsOwnResult(t *testing.T) {
	node := xcrontest.Start(t)
	task := taskFor(t, node, succeed)

	results := must(node.Client.Batch(t.Context(), []xcron.BatchItem{{Create: &xcron.TaskSpec{}}, {Create: &task}}))

	equal(t, errors.As(results[0].Err, new(*xcron.APIError)), true)
	equal(t, results[1].Err, nil)
	equal(t, node.Advance(time.Hour)[0].Task, results[1].ID)
}

func TestTheNodeShowsTheLogOfARunningJob(t *testing.T) {
	node := xcrontest.Start(t)
	task := taskFor(t, node, func(ctx context.Context, run *xcron.Run) error {
		run.Log("第 1 批")

		for range 600 {
			var live struct{ Jobs []struct{ Output string } }
			if err := node.Client.Do(ctx, http.MethodGet, "/v1/tasks/task/output", nil, &live); err != nil {
				return err
			}
			if len(live.Jobs) == 1 && live.Jobs[0].Output == "第 1 批\n" {
				return nil
			}
			time.Sleep(100 * time.Millisecond)
		}
		return errors.New("the output did not arrive")
	})
	task.Callback.Completion = &xcron.Completion{Timeout: xcron.Duration(time.Hour)}
	must(node.Client.CreateTask(t.Context(), task))

	node.Advance(2 * time.Hour)

	equal(t, must(node.Client.GetTask(t.Context(), "task")).Outcomes[0].Reason, "job_succeeded")
}
