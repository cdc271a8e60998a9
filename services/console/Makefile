# The web console. Needs Node 26 or newer.
BIN := node_modules/.bin
INSTALLED := node_modules/.installed
BUILT := ../millstream_server/runtime/web/console_files

.PHONY: install generate fmt check test
install: $(INSTALLED)

generate: $(INSTALLED)
	@$(BIN)/vite build --logLevel warn

fmt: $(INSTALLED)
	@$(BIN)/biome check --write

check: $(INSTALLED)
	@$(BIN)/biome check --error-on-warnings
	@$(BIN)/tsc
	@fresh=$$(mktemp -d) && trap 'rm -rf "$$fresh"' EXIT \
	  && $(BIN)/vite build --logLevel warn --outDir "$$fresh" \
	  && { diff -rq "$$fresh" $(BUILT) \
	    || { echo "the console's built files are out of date: run 'make generate NAME=console'" >&2; exit 1; }; }

test: $(INSTALLED)
	@$(BIN)/vitest run --testTimeout 120000

$(INSTALLED): package.json package-lock.json
	@npm ci --ignore-scripts --include=dev --no-audit --no-fund >&2
	@touch $@
