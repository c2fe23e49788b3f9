package main

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"mycorrizal"
)

// The fields of a line of history, whose format ../history.lua describes.
type fields map[string]any

// The value of the field "items".
type items [][]any

var (
	errSkipped = errors.New("the handle is not open")
	padded     = regexp.MustCompile(`^[a-z][a-zA-Z0-9!]*~`)
	actions    = regexp.MustCompile(`^([a-z0-9]+)!([a-zA-Z]+)`)
	output     sync.Mutex
	words      = map[string]int{}
	clock      atomic.Pointer[mycorrizal.TestCluster]
	hasEnded   bool // What the handles report while the cluster is torn down is no part of the history.
)

// The first code that matches is the status, so the one that allows most comes first.
var statuses = []struct {
	code mycorrizal.Code
	name string
}{
	{mycorrizal.ErrOutcomeUnknown, "EUNKNOWN"}, {mycorrizal.ErrTimeout, "ETIMEDOUT"}, {mycorrizal.ErrInvalid, "EINVAL"},
	{mycorrizal.ErrNotFound, "ENOTFOUND"}, {mycorrizal.ErrConflict, "ECONFLICT"}, {mycorrizal.ErrFenced, "EFENCED"},
	{mycorrizal.ErrUnavailable, "EUNAVAILABLE"}, {mycorrizal.ErrClosed, "ECLOSED"}, {mycorrizal.ErrBusy, "EBUSY"},
	{mycorrizal.ErrCanceled, "ECANCELED"}, {mycorrizal.ErrNoSpace, "ENOSPC"}, {mycorrizal.ErrMissed, "ECOMPACTED"},
	{mycorrizal.ErrNoResponders, "ENORESPONDERS"}, {mycorrizal.ErrNotLeader, "ENOTLEADER"},
	{mycorrizal.ErrNotConnected, "ENOTCONN"},
}

func statusOf(err error) string {
	if err == nil {
		return "OK"
	} else if err == errSkipped {
		return "SKIPPED"
	}
	for _, status := range statuses {
		if errors.Is(err, status.code) {
			return status.name
		}
	}
	return "FAILED"
}

func pad(name string, size int) []byte { return bytes.Repeat([]byte(name), size/len(name)+1)[:size] }

// expand turns NAME~SIZE into that many bytes.
func expand(value string) []byte {
	name := padded.FindString(value)
	if size, err := strconv.Atoi(value[len(name):]); name != "" && err == nil {
		return pad(name, size)
	}
	return []byte(value)
}

func format(value any) string {
	var parts []string
	switch value := value.(type) {
	case items:
		for _, item := range value {
			parts = append(parts, format(item))
		}
		return strings.Join(parts, ",")
	case []any:
		for _, part := range value {
			parts = append(parts, format(part))
		}
		return strings.Join(parts, ":")
	case []byte:
		if name := string(padded.Find(value)); name != "" && bytes.Equal(value, pad(name, len(value))) {
			return name + strconv.Itoa(len(value))
		} else if name != "" {
			return name + "corrupt"
		}
		return format(string(value))
	}
	var escaped strings.Builder
	for _, b := range []byte(fmt.Sprint(value)) {
		if b <= ' ' || b > '~' || b == '%' || b == ',' || b == ':' {
			fmt.Fprintf(&escaped, "%%%02X", b)
		} else {
			escaped.WriteByte(b)
		}
	}
	return escaped.String()
}

func record(kind string, subject any, f fields) {
	line := fmt.Sprint(kind, " ", subject)
	for name, value := range f {
		line += " " + name + "=" + format(value)
	}
	output.Lock()
	defer output.Unlock()
	if hasEnded {
		return
	}
	var now int64
	if cluster := clock.Load(); cluster != nil {
		now = cluster.Now().UnixMilli()
	}
	fmt.Println(now, line)
}

// count counts the occurrences of a word, for which the verb "await" can wait.
func count(word string, increment int) int {
	output.Lock()
	defer output.Unlock()
	words[word] += increment
	return words[word]
}

// actionOf returns the letter of a payload that selects what a handler does at this delivery, or 0.
func actionOf(scope string, payload []byte) byte {
	match := actions.FindSubmatch(payload)
	if match == nil {
		return 0
	}
	letters, delivery := match[2], count(scope+"/"+string(match[1]), 1)
	if letters[0] == 'F' {
		return 'f'
	} else if delivery > len(letters) {
		return 0
	}
	return letters[delivery-1]
}

// options records which fields of an options struct are set. Go's coverage counters record the functions.
func options[T any](o T) *T {
	value := reflect.ValueOf(o)
	for i := range value.NumField() {
		name := value.Type().Name() + "." + value.Type().Field(i).Name
		if !value.Field(i).IsZero() && count("used "+name, 1) == 1 {
			record("used", name, nil)
		}
	}
	return &o
}

func (c *call) header() mycorrizal.Header {
	if !c.has("header") {
		return nil
	}
	return mycorrizal.Header{"Trace": "h"}
}

func (c *call) list(name string) []string { return strings.Fields(c.args[name]) }
