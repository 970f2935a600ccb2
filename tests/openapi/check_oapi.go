// Uses a node through the Go client of oapi-codegen. Usage: check_oapi URL
package main

import (
	"context"
	"fmt"
	"os"
	"reflect"

	"check/oapi"
)

func expect(seen, wanted any) {
	if !reflect.DeepEqual(seen, wanted) {
		panic(fmt.Sprintf("got %#v, expected %#v", seen, wanted))
	}
}

func must[T any](value T, err error) T {
	expect(err, nil)
	return value
}

func main() {
	client, ctx := must(oapi.NewClientWithResponses(os.Args[1])), context.Background()
	write := func(key string, value any, options oapi.WriteParams) *oapi.WriteHTTPResponse {
		return must(client.WriteWithResponse(ctx, key, &options, oapi.PutRequest{Value: value}))
	}
	read := func(key string) *oapi.ReadHTTPResponse { return must(client.ReadWithResponse(ctx, key, nil)) }

	const key = "oapi/a b+ü?"
	for _, value := range []any{map[string]any{"n": 1.5, "list": []any{nil, true}}, "text", 7.0, false} {
		written := write(key, value, oapi.WriteParams{Ttl: new(600.0)}).JSON200
		found := read(key).JSON200
		expect([]any{found.Key, found.Value, found.Context}, []any{key, value, written.Context})
		expect(found.ExpiresAt != nil, true)
	}

	ifAbsent := oapi.WriteParams{IfNoneMatch: new("*")}
	ifFirst := oapi.WriteParams{IfMatch: new(write("oapi/cas", "first", ifAbsent).HTTPResponse.Header.Get("ETag"))}
	expect(string(write("oapi/cas", "lost", ifAbsent).JSON412.Code), "PRECONDITION_FAILED")
	expect(*write("oapi/cas", "second", ifFirst).JSON200.Fence > 0, true)
	expect(string(write("oapi/cas", "lost", ifFirst).JSON412.Code), "PRECONDITION_FAILED")
	expect(read("oapi/cas").JSON200.Value, "second")

	first := must(client.ListWithResponse(ctx, &oapi.ListParams{Prefix: new("oapi/"), Limit: new(1)})).JSON200
	second := must(client.ListWithResponse(ctx, &oapi.ListParams{Prefix: new("oapi/"), Cursor: first.Cursor})).JSON200
	expect([][]string{first.Keys, second.Keys}, [][]string{{key}, {"oapi/cas"}})
	expect(second.Cursor == nil, true)

	must(client.DeleteWithResponse(ctx, key, nil, oapi.DeleteRequest{}))
	expect(string(read(key).JSON404.Code), "KEY_NOT_FOUND")
	fmt.Println("openapi: the Go client of oapi-codegen works")
}
