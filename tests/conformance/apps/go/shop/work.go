package shop

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// work says what a handler or a request must do. The suite's README describes the fields.
type work struct {
	Name  string
	Ms    time.Duration
	Gate  string
	Watch bool
	Fail  string
}

func (w work) do(ctx context.Context) error {
	w.note("began")
	time.Sleep(w.Ms * time.Millisecond)

	for !w.isGateOpen() {
		if w.Watch && ctx.Err() != nil {
			return nil
		}
		time.Sleep(20 * time.Millisecond)
	}

	switch w.Fail {
	case "raise":
		panic("as ordered")
	case "respond":
		return errors.New("as ordered")
	}
	w.note("done")
	return nil
}

func (w work) isGateOpen() bool {
	_, err := os.Stat(w.Gate)
	return w.Gate == "" || err == nil
}

func (w work) note(event string) {
	events := Must(os.OpenFile(os.Getenv("EVENTS"), os.O_APPEND|os.O_WRONLY, 0))
	defer events.Close()
	Must(fmt.Fprintln(events, event, w.Name))
}
