package main

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"xcron"
)

var (
	shopAddress = "127.0.0.1:" + os.Getenv("SHOP_PORT")
	priceURL    = "http://" + shopAddress + "/price"
)

func listen(handler http.Handler) {
	listener := must(net.Listen("tcp", shopAddress))
	go func() { check(http.Serve(listener, handler)) }()
}

type sdkQueue struct {
	client   *xcron.Client
	batching *xcron.Batching
}

func newSDKQueue(isBatched bool) *sdkQueue {
	peer := &sdkQueue{client: must(xcron.NewClient(xcron.ClientConfig{}))}
	if isBatched {
		peer.batching = &xcron.Batching{}
	}
	return peer
}

func (q *sdkQueue) create(body price, due time.Time) {
	callback := xcron.Callback{URL: priceURL, Body: body, Batch: q.batching}
	must(q.client.CreateTask(context.Background(), xcron.TaskSpec{ID: body.SKU, Schedule: xcron.At(due), Callback: callback}))
}

func (q *sdkQueue) serve(change func(price)) {
	receiver := must(xcron.NewReceiver(q.client, xcron.Config{Secret: os.Getenv("WEBHOOK_SECRET")}))
	receiver.Handle("price", func(_ context.Context, run *xcron.Run) error {
		var body price
		check(run.Decode(&body))
		change(body)
		return nil
	})
	listen(receiver)
}

// bareQueue is the SDK's ceiling for single requests: net/http with no retries, and no check but the signature's.
type bareQueue struct {
	client   *http.Client
	tasksURL string
}

func newBareQueue() *bareQueue {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}
	return &bareQueue{client: client, tasksURL: os.Getenv("XCRON_API") + "/v1/tasks"}
}

func (q *bareQueue) create(body price, due time.Time) {
	var task struct {
		ID       string `json:"id"`
		Schedule struct {
			At time.Time `json:"at"`
		} `json:"schedule"`
		Callback struct {
			URL  string `json:"url"`
			Body price  `json:"body"`
		} `json:"callback"`
	}
	task.ID = body.SKU
	task.Schedule.At = due.Truncate(time.Millisecond)
	task.Callback.URL = priceURL
	task.Callback.Body = body

	response := must(q.client.Post(q.tasksURL, "application/json", bytes.NewReader(must(json.Marshal(task)))))
	defer response.Body.Close()

	content := must(io.ReadAll(response.Body))
	if response.StatusCode/100 != 2 {
		log.Fatalf("a create failed: %s", content)
	}
	check(json.Unmarshal(content, new(xcron.WriteResult)))
}

func (q *bareQueue) serve(change func(price)) {
	key := must(base64.StdEncoding.DecodeString(strings.TrimPrefix(os.Getenv("WEBHOOK_SECRET"), "whsec_")))

	listen(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		content := must(io.ReadAll(request.Body))

		mac := hmac.New(sha256.New, key)
		io.WriteString(mac, request.Header.Get("Webhook-Id")+"."+request.Header.Get("Webhook-Timestamp")+".")
		mac.Write(content)
		expected := base64.StdEncoding.AppendEncode([]byte("v1,"), mac.Sum(nil))
		if !hmac.Equal(expected, []byte(request.Header.Get("Webhook-Signature"))) {
			log.Fatal("a signature is wrong")
		}

		var body price
		check(json.Unmarshal(content, &body))
		change(body)
	}))
}
