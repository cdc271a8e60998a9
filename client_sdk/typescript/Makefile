# The TypeScript SDK. Needs Node 26 or newer; `generate` and `check` need buf too.
BIN := node_modules/.bin
INSTALLED := node_modules/.installed
# With the folders, so that a removed file counts as a change.
SOURCES := $(shell find src)
export PATH := $(PATH):$(abspath ../../.venv/bin)

.PHONY: dist generate fmt check test driver
dist: dist/.built
driver: build/driver

generate: $(INSTALLED)
	@env buf generate

fmt: $(INSTALLED)
	@$(BIN)/biome check --write

check: build/.built
	@$(BIN)/biome check --error-on-warnings
	@fresh=$$(mktemp -d) && trap 'rm -rf "$$fresh"' EXIT && buf generate --output "$$fresh" \
	  && { diff -rq "$$fresh/src/gen" src/gen \
	    || { echo "src/gen does not match the protos: run make generate" >&2; exit 1; }; }

test: build/.built
	@node --test --test-reporter=spec --test-timeout=120000 build/test/*.test.js

# npm calls this file when it packs or installs the folder, and hands its own options down.
$(INSTALLED): package.json package-lock.json
	@npm ci --ignore-scripts --include=dev --no-audit --no-fund --no-dry-run --no-global >&2
	@touch $@

dist/.built: $(INSTALLED) tsconfig.json $(SOURCES)
	@rm -rf dist && $(BIN)/tsc && touch $@

build/.built: dist/.built $(shell find test/ examples/)
	@rm -rf build/test build/examples && $(BIN)/tsc --project test && touch $@

build/driver: build/.built
	@chmod +x build/test/driver.js && ln -sf test/driver.js $@ && touch $@
