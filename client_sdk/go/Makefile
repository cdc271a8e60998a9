# The Go SDK. `generate` and `check` need buf, which `make setup` at the top puts into .venv/bin.
export PATH := $(PATH):$(abspath ../../.venv/bin)
GENERATE := env buf generate ../../protos --path ../../protos/millstream/v1

.PHONY: check generate test driver bench

check:
	@files=$$(gofmt -l .) && test -z "$$files" || { echo "run gofmt -w on:" $$files >&2; exit 1; }
	@go vet ./...
	@fresh=$$(mktemp -d) && trap 'rm -r "$$fresh"' EXIT && $(GENERATE) --output "$$fresh" \
	  && { diff -rq "$$fresh/millstream" millstream \
	    || { echo "the generated Go code is out of date: make -C client_sdk/go generate" >&2; exit 1; }; }

generate:
	@rm -rf millstream && $(GENERATE)

test:
	@go test ./...

# Go knows what has changed. With the state of git in a program, every commit would link it again.
driver bench:
	@go build -buildvcs=false -o build/$@ ./internal/cmd/$@
