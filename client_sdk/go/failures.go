package millstream

import (
	"fmt"
	"slices"
	"sync"
)

// Bounds the memory of a program that neither waits for its receipts nor flushes.
const listedFailuresMax = 1024

// failures holds the records that failed since the last Flush, and that no receipt has reported.
type failures struct {
	mu      sync.Mutex
	records int
	// The batches that have such records, oldest first.
	listed []*outcome
	// The error of the last batch that did not fit into the list.
	unlisted *Error
}

func (f *failures) add(o *outcome, records int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	o.failures, o.records, o.unreported = f, records, records
	f.records += records
	if len(f.listed) < listedFailuresMax {
		f.listed = append(f.listed, o)
	} else {
		f.unlisted = o.err
	}
}

// reported removes a record whose receipt has returned the error.
func (f *failures) reported(o *outcome, index int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if o.reported == nil {
		o.reported = make([]bool, o.records)
	}
	if o.reported[index] {
		return
	}
	o.reported[index] = true
	f.records--
	if o.unreported--; o.unreported == 0 {
		f.listed = slices.DeleteFunc(f.listed, func(other *outcome) bool { return other == o })
	}
}

// summary returns the first error with the number of records, or nil if there are none.
func (f *failures) summary() *Error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.records == 0 {
		return nil
	}
	first := f.unlisted
	if len(f.listed) > 0 {
		first = f.listed[0].err
	}
	own := *first
	own.Message = "1 record failed: " + first.Message
	if f.records > 1 {
		own.Message = fmt.Sprintf("%d records failed; the first: %s", f.records, first.Message)
	}
	return &own
}
