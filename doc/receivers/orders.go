// Adds a shop to receiver.go. The shop keeps its orders in PostgreSQL, and releases those that stay unpaid.
//
//	go run . serve 9000
//	go run . place 4711
//	go run . pay 4711
//
// Set DATABASE_URL, WEBHOOK_SECRET, SHOP_URL (where xcron reaches `serve`), XCRON_API, and XCRON_TOKEN if needed.
//
// The order's state decides: a payment and a release both change only an unpaid order, so exactly one wins.
// A timer makes the release punctual. A sweep, which xcron calls every minute, releases the orders whose timer was
// never created or was lost in a restore.
package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	_ "github.com/lib/pq"
)

const (
	paymentWindow = "30m" // valid both as a duration of xcron and as an interval of PostgreSQL
	sweepPageSize = 500
	workTimeout   = 8 * time.Second
	apiTimeout    = 2 * time.Second
	// A burst of timers must leave the database's connections to the checkouts.
	connectionsMax = 3
)

type object = map[string]any

var db *sql.DB

// placeOrder stores an order and creates its timer. Repeating the call changes nothing.
func placeOrder(ctx context.Context, id int64) error {
	_, err := db.ExecContext(ctx, `INSERT INTO orders (id, state, release_at)
		VALUES ($1, 'unpaid', now() + $2::interval) ON CONFLICT (id) DO NOTHING`, id, paymentWindow)
	if err != nil {
		return err
	}
	timer := object{"id": timerID(id), "schedule": object{"after": paymentWindow}, "callback": callback(object{"order": id})}
	timer["retry"] = "persistent"
	if err := callXcron("POST", "/v1/tasks", timer); err != nil {
		log.Printf("order %d may have no timer, so the sweep covers it: %v", id, err)
	}
	return nil
}

// payOrder returns the order's state afterwards. Unless that is "paid", refuse or refund the payment.
func payOrder(ctx context.Context, id int64) (state string, err error) {
	if _, err = db.ExecContext(ctx, `UPDATE orders SET state = 'paid' WHERE id = $1 AND state = 'unpaid'`, id); err != nil {
		return "", err
	}
	if err = db.QueryRowContext(ctx, `SELECT state FROM orders WHERE id = $1`, id).Scan(&state); err != nil {
		return "", err
	}
	// Deleting the timer only saves a callback, so an error does not matter.
	_ = callXcron("DELETE", "/v1/tasks/"+timerID(id), nil)
	return state, nil
}

// releaseOrder is safe to repeat. To return stock too, use one transaction, and check that this update changed a row.
func releaseOrder(ctx context.Context, id int64) error {
	_, err := db.ExecContext(ctx, `UPDATE orders SET state = 'released' WHERE id = $1 AND state = 'unpaid'`, id)
	return err
}

// sweep releases the overdue orders. An order that fails does not stop the others, but fails the run, so that xcron
// retries it and alerts a person.
func sweep(ctx context.Context) (failure error) {
	for after := int64(0); ; {
		ids, err := overdueOrders(ctx, after)
		if err != nil || len(ids) == 0 {
			return errors.Join(failure, err)
		}
		for _, id := range ids {
			if err := releaseOrder(ctx, id); err != nil && failure == nil {
				failure = fmt.Errorf("order %d: %w", id, err)
			}
			after = id
		}
	}
}

func overdueOrders(ctx context.Context, after int64) (ids []int64, err error) {
	rows, err := db.QueryContext(ctx, `SELECT id FROM orders
		WHERE state = 'unpaid' AND release_at < now() AND id > $1 ORDER BY id LIMIT $2`, after, sweepPageSize)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}

// keepSweepScheduled puts the sweep's task every minute, in case xcron was down or has been reinstalled.
func keepSweepScheduled() {
	// With this placeholder, a sweep that succeeds closes the failures before it.
	call := callback(object{"sweep": "since {{last_success}}"})
	call["template"] = true
	task := object{"schedule": object{"every": "1m"}, "overlap": "skip", "callback": call}
	// While the shop is down, one run keeps retrying. That raises one alert instead of one for each run.
	task["retry"] = "persistent"
	for {
		if err := callXcron("PUT", "/v1/tasks/orders-sweep?revive=true", task); err != nil {
			log.Printf("the sweep may not be scheduled: %v", err)
			time.Sleep(5 * time.Second)
			continue
		}
		time.Sleep(time.Minute)
	}
}

// handleCallback chooses the work by the body, because the signature does not cover the task's id.
func handleCallback(ctx context.Context, r *run, _ int64) error {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	var body struct {
		Order int64
		Sweep string
	}
	switch err := json.Unmarshal(r.Body, &body); {
	case err != nil:
		return err
	case body.Sweep != "":
		return sweep(ctx)
	case body.Order > 0:
		return releaseOrder(ctx, body.Order)
	}
	return errors.New("the body names neither an order nor a sweep")
}

func timerID(order int64) string {
	return fmt.Sprintf("order-%d", order)
}

func callback(body object) object {
	return object{"url": os.Getenv("SHOP_URL"), "sign_with": "shop", "body": body}
}

// callXcron tries each node of XCRON_API until one accepts the request. All requests here are safe to repeat.
func callXcron(method, path string, content object) (err error) {
	var body []byte
	if content != nil {
		if body, err = json.Marshal(content); err != nil {
			return err
		}
	}
	for _, node := range strings.Split(os.Getenv("XCRON_API"), ",") {
		if err = callNode(method, strings.Trim(node, " /")+path, body); err == nil {
			break
		}
	}
	return err
}

func callNode(method, url string, body []byte) error {
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("content-type", "application/json")
	if token := os.Getenv("XCRON_TOKEN"); token != "" {
		request.Header.Set("authorization", "Bearer "+token)
	}
	response, err := (&http.Client{Timeout: apiTimeout}).Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(response.Body, 4096))
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("xcron responded %d: %s", response.StatusCode, text)
	}
	return nil
}

func shopCommand(arguments []string) error {
	usage := errors.New("usage: serve PORT | place ORDER | pay ORDER, each with a positive number")
	if len(arguments) != 2 {
		return usage
	}
	number, err := strconv.ParseInt(arguments[1], 10, 64)
	if err != nil || number <= 0 {
		return usage
	}
	for _, name := range []string{"DATABASE_URL", "SHOP_URL", "XCRON_API"} {
		if os.Getenv(name) == "" {
			return fmt.Errorf("%s is not set", name)
		}
	}
	if db, err = sql.Open("postgres", os.Getenv("DATABASE_URL")); err != nil {
		return err
	}
	switch arguments[0] {
	case "serve":
		db.SetMaxOpenConns(connectionsMax)
		go keepSweepScheduled()
		return serve(arguments[1:])
	case "place":
		return placeOrder(context.Background(), number)
	case "pay":
		state, err := payOrder(context.Background(), number)
		if err == nil {
			fmt.Println(state)
		}
		return err
	}
	return usage
}

func init() {
	work, command = handleCallback, shopCommand
}
