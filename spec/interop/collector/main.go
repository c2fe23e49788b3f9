// Runs the OTLP receiver of the OpenTelemetry collector on the address in the first argument, and prints each accepted
// request as one line of OTLP JSON. It rejects a request in which a record has the attribute "wrong".
package main

import (
	"context"
	"log"
	"os"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func printLogs(_ context.Context, logs plog.Logs) error {
	for _, resource := range logs.ResourceLogs().All() {
		for _, scope := range resource.ScopeLogs().All() {
			for _, record := range scope.LogRecords().All() {
				if _, found := record.Attributes().Get("wrong"); found {
					return status.Error(codes.InvalidArgument, "the attribute wrong is not allowed")
				}
			}
		}
	}
	line, err := (&plog.JSONMarshaler{}).MarshalLogs(logs)
	if err == nil {
		_, err = os.Stdout.Write(append(line, '\n'))
	}
	return err
}

func main() {
	factory := otlpreceiver.NewFactory()
	config := factory.CreateDefaultConfig()
	check(confmap.NewFromStringMap(map[string]any{"protocols::http::endpoint": os.Args[1]}).Unmarshal(config))
	next, err := consumer.NewLogs(printLogs)
	check(err)
	settings := receiver.Settings{
		ID: component.NewID(factory.Type()), TelemetrySettings: componenttest.NewNopTelemetrySettings(),
	}
	server, err := factory.CreateLogs(context.Background(), settings, config, next)
	check(err)
	check(server.Start(context.Background(), componenttest.NewNopHost()))
	log.Print("listening")
	select {}
}
