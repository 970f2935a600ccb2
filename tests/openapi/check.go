// Uses a node through the generated Go client. Usage: check URL
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"

	"check/ring"
)

func expect(seen, wanted any) {
	if !reflect.DeepEqual(seen, wanted) {
		panic(fmt.Sprintf("got %#v, expected %#v", seen, wanted))
	}
}

func must[T, R any](value T, _ R, err error) T {
	expect(err, nil)
	return value
}

func code[T, R any](_ T, _ R, err error) string {
	var refusal *ring.GenericOpenAPIError
	expect(errors.As(err, &refusal), true)
	return string(refusal.Model().(ring.ErrorBody).Code)
}

func main() {
	config := ring.NewConfiguration()
	config.Servers = ring.ServerConfigurations{{URL: os.Args[1]}}
	client, ctx := ring.NewAPIClient(config), context.Background()
	data := client.DataAPI
	write := func(key string, value any) ring.ApiWriteRequest {
		return data.Write(ctx, key).PutRequest(*ring.NewPutRequest(value))
	}

	const key = "go/a b+ü?"
	for _, value := range []any{map[string]any{"n": 1.5, "list": []any{nil, true}}, "text", 7.0, false} {
		written := must(write(key, value).Ttl(600).Execute())
		found := must(data.Read(ctx, key).Execute())
		expect([]any{found.Key, found.Value, found.Context}, []any{key, value, written.Context})
		expect(found.GetExpiresAt().IsZero(), false)
	}

	_, response, err := write("go/cas", "first").IfNoneMatch("*").Execute()
	expect(err, nil)
	etag := response.Header.Get("ETag")
	expect(code(write("go/cas", "lost").IfNoneMatch("*").Execute()), "PRECONDITION_FAILED")
	expect(must(write("go/cas", "second").IfMatch(etag).Execute()).GetFence() > 0, true)
	expect(code(write("go/cas", "lost").IfMatch(etag).Execute()), "PRECONDITION_FAILED")
	expect(must(data.Read(ctx, "go/cas").Execute()).Value, "second")

	first := must(data.List(ctx).Prefix("go/").Limit(1).Execute())
	second := must(data.List(ctx).Prefix("go/").Cursor(first.GetCursor()).Execute())
	expect([][]string{first.Keys, second.Keys}, [][]string{{key}, {"go/cas"}})
	expect(second.GetCursor(), "")

	must(data.Delete(ctx, key).Execute())
	expect(code(data.Read(ctx, key).Execute()), "KEY_NOT_FOUND")

	// a later release may add fields and codes
	expect(json.Unmarshal([]byte(`{"error": "", "code": "LATER", "later": 1}`), new(ring.ErrorBody)), nil)
	fmt.Println("openapi: a generated Go client works")
}
