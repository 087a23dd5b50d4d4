// A lock and an election through Tenure's JSON API, with the standard library alone.
//
//	export TENURE_HTTP=https://localhost:7421 TENURE_TOKEN_FILE=app.token SSL_CERT_FILE=app.token
//	go run lock.go lock KEY SECONDS | campaign KEY ADDRESS | observe KEY
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"regexp"
	"sync/atomic"
	"syscall"
	"time"
)

const ttl = 5 * time.Second

var errLost = errors.New("the lease was lost")

var secretPattern = regexp.MustCompile(`tenure_\w{64}`)
var secret atomic.Value // the last good access token, which serves while its file is being replaced

type object = map[string]any

type reply struct {
	WaitedMs int64 `json:"waited_ms"`
	Outcomes []struct{ Token string }
	Leases   []*struct{ Meta string }
	Index    string
	Error    object
}

func send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	file, _ := os.ReadFile(os.Getenv("TENURE_TOKEN_FILE"))
	if token := secretPattern.Find(file); token != nil {
		secret.Store(string(token))
	} else if secret.Load() == nil {
		log.Fatal("TENURE_TOKEN_FILE must name a readable file with an access token")
	}
	request, err := http.NewRequestWithContext(ctx, method, os.Getenv("TENURE_HTTP")+path, bytes.NewReader(body))
	if err != nil {
		log.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+secret.Load().(string))
	request.Header.Set("Content-Type", "application/json")
	return http.DefaultClient.Do(request)
}

// call returns the status, or 0 if no answer came: the request may then have been done.
func call(ctx context.Context, limit time.Duration, verb string, params object) (status int, r reply) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	body, _ := json.Marshal(params)
	response, err := send(ctx, "POST", "/v1/"+verb, body)
	if err == nil {
		defer response.Body.Close()
		err = json.NewDecoder(response.Body).Decode(&r)
	}
	if err != nil {
		log.Print(err)
		return 0, r
	}
	return response.StatusCode, r
}

// hold waits in the key's queue, and then runs work, which must return when its context ends.
func hold(ctx context.Context, key, meta string, work func(ctx context.Context, token string)) error {
	id := make([]byte, 16)
	if _, err := rand.Read(id); err != nil {
		return err
	}
	host, _ := os.Hostname()
	owner := fmt.Sprintf("%s:%x", host, id)
	// Each write has the index of the last reply, so that one that arrives late cannot undo a later one.
	var index any = "0"
	write := func(ctx context.Context, limit time.Duration, verb string, params object) (int, reply) {
		for {
			params["key"], params["owner"], params["index"] = key, owner, index
			status, r := call(ctx, limit, verb, params)
			if r.Error["status"] == "OVERTAKEN" { // by an earlier call whose reply was lost
				index = r.Error["index"]
				continue
			}
			if r.Index != "" {
				index = r.Index
			}
			return status, r
		}
	}
	var token string
	var deadline time.Time
	for token == "" {
		sent := time.Now() // a lease counts from before its request
		status, r := write(ctx, 40*time.Second, "acquire",
			object{"meta": meta, "ttl_ms": ttl.Milliseconds(), "wait_ms": 30000, "stay": true})
		switch {
		case status == 200:
			token = r.Outcomes[0].Token
			deadline = sent.Add(time.Duration(r.WaitedMs)*time.Millisecond + ttl*99/100)
		case ctx.Err() != nil:
			return ctx.Err()
		case status == 0 || status == 409 || status >= 502: // an acquire may be repeated
			time.Sleep(200 * time.Millisecond)
		default:
			return fmt.Errorf("acquire: %d %v", status, r.Error)
		}
	}
	// The release comes last, and by token, so that it cannot end a later lease.
	defer write(context.Background(), ttl, "release", object{"if_token": token})
	if !time.Now().Before(deadline) {
		return errLost
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	expiry := time.AfterFunc(time.Until(deadline), stop)
	done := make(chan struct{})
	go func() { work(ctx, token); close(done) }()
	renew := func() int {
		status, _ := write(context.Background(), ttl/5, "renew",
			object{"if_token": token, "ttl_ms": ttl.Milliseconds()})
		return status
	}
	for {
		select {
		case <-done:
			// A timer may fire late, and only the cluster knows of a take since the last renewal.
			if !expiry.Stop() || !time.Now().Before(deadline) || renew() == 409 {
				return errLost
			}
			return nil
		case <-time.After(ttl / 5):
		}
		sent := time.Now()
		if status := renew(); status == 200 && expiry.Stop() {
			deadline = sent.Add(ttl * 99 / 100)
			expiry.Reset(time.Until(deadline))
		} else if status == 409 { // only this is a "no"; after an error the deadline decides
			expiry.Stop()
			stop()
		}
	}
}

// observe reports the leader's address at once and after each change; "" means that there is none.
func observe(ctx context.Context, key string, report func(address string)) error {
	var last *string // a new stream begins with the present leader, who may be no news
	reportIfNew := func(address string) {
		if last == nil || address != *last {
			last = &address
			report(address)
		}
	}
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		stream, cancel := context.WithCancel(ctx)
		silence := time.AfterFunc(25*time.Second, cancel) // a node sends a line every 10 s
		if response, err := send(stream, "GET", "/v1/observe?key="+url.QueryEscape(key), nil); err == nil {
			for lines := bufio.NewScanner(response.Body); lines.Scan(); silence.Reset(25 * time.Second) {
				var r reply
				_ = json.Unmarshal(bytes.TrimPrefix(lines.Bytes(), []byte("data: ")), &r)
				if len(r.Leases) > 0 && r.Leases[0] == nil {
					reportIfNew("")
				} else if len(r.Leases) > 0 {
					reportIfNew(r.Leases[0].Meta)
				} else if r.Error != nil {
					log.Print(r.Error)
				}
			}
			response.Body.Close()
		}
		cancel()
	}
	return ctx.Err()
}

func main() {
	ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	workFor := func(length time.Duration) func(context.Context, string) {
		return func(ctx context.Context, token string) {
			fmt.Println("started", token) // hand the token to whatever the work writes to
			select {
			case <-ctx.Done():
			case <-time.After(length):
			}
			fmt.Println("stopped")
		}
	}
	err := errors.New("usage: lock KEY SECONDS | campaign KEY ADDRESS | observe KEY")
	switch args := append(os.Args[1:], "", "", ""); args[0] {
	case "lock":
		length, _ := time.ParseDuration(args[2] + "s")
		err = hold(ctx, args[1], "", workFor(length))
	case "campaign":
		for err = errLost; err == errLost; {
			err = hold(ctx, args[1], args[2], workFor(1<<62))
		}
	case "observe":
		err = observe(ctx, args[1], func(address string) { fmt.Println("leader", address) })
	}
	if err != nil && ctx.Err() == nil {
		log.Fatal(err)
	}
}
