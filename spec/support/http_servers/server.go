// A Go HTTP server for specs. It prints its URL.
//
// POST /items stores the body as a record. GET /items returns two records per page, with Link headers.
// Both responses are chunked, and follow a 103 response.
package main

import (
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strconv"
	"sync"
)

func main() {
	var lock sync.Mutex
	var items []string
	http.HandleFunc("/items", func(response http.ResponseWriter, request *http.Request) {
		lock.Lock()
		defer lock.Unlock()
		body, err := io.ReadAll(request.Body)
		if err != nil {
			http.Error(response, err.Error(), http.StatusBadRequest)
			return
		}
		if request.ProtoAtLeast(1, 1) { // nginx uses HTTP/1.0, which has no interim responses.
			response.WriteHeader(http.StatusEarlyHints)
		}
		if request.Method == http.MethodPost {
			items = append(items, string(body))
			response.(http.Flusher).Flush()
			fmt.Fprint(response, len(items))
			return
		}
		first, _ := strconv.Atoi(request.URL.Query().Get("from"))
		if first+2 < len(items) {
			response.Header().Add("Link", fmt.Sprintf(`<?from=%d>; rel="next"`, first+2))
		}
		response.Header().Add("Link", `</items>; rel="first"`)
		response.(http.Flusher).Flush()
		for i := first; i < first+2 && i < len(items); i++ {
			fmt.Fprintln(response, items[i])
		}
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("http://%s\n", listener.Addr())
	log.Fatal(http.Serve(listener, nil))
}
