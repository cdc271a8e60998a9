# The Java SDK. Files in build/ note what is done, so that Maven runs only after a change.
# Flags for runs that end before the optimising compiler pays off. Maven reads them by itself.
QUICK := $(shell cat .mvn/jvm.config)
MVN := mvn --batch-mode --quiet -Dstrict
COMPILE := test-compile dependency:build-classpath -DincludeScope=runtime -Dmdep.outputFile=build/classpath
# With their folders, which change when a file is removed.
PROTOS := $(shell find ../../protos/millstream/v1)
SOURCES := $(shell find src examples)

.DELETE_ON_ERROR:
.PHONY: generate check test driver
generate: build/generated ## Generate the stubs into target/; every build does that too
check: build/checked ## Compile with -Xlint and run Checkstyle
test: build/tested ## Run the unit tests
driver: build/driver ## Make the program that tests/sdks talks to

# With the profile used-stubs, Maven does not notice changed stubs, so their classes are removed.
build/generated: pom.xml $(PROTOS)
	@rm -rf target/generated-sources target/classes target/test-classes
	@$(MVN) generate-sources
	@mkdir -p build && touch $@

# Most of the generated code is unused here, and compiling it takes more than half of the time.
build/classpath: build/generated $(SOURCES)
	@$(MVN) --activate-profiles used-stubs $(COMPILE)
	@touch $@

build/checked: build/generated $(SOURCES) checkstyle.xml
	@$(MVN) $(COMPILE) checkstyle:check
	@touch build/classpath $@

build/tested: build/classpath
	@$(MVN) surefire:test
	@touch $@

build/driver: build/classpath Makefile
	@printf '%s\n' '#!/bin/sh' 'sdk=$$(dirname "$$0")/..' \
	  'path=$$sdk/target/classes:$$sdk/target/test-classes:$$(cat "$$sdk/build/classpath")' \
	  'exec java $(QUICK) -cp "$$path" dev.millstream.driver.Driver' > $@
	@chmod +x $@
