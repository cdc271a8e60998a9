import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { Store } from "../src/store";
import { PACE_MS, subscribePaced } from "../src/ui/pace";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.runAllTimers().useRealTimers());

/** A search whose activity is urgent, and the states that its listener has seen. */
function watched() {
  const store = new Store({ activity: "running", bytes: 0 });
  const seen: string[] = [];
  const unsubscribe = subscribePaced(
    store,
    ({ activity }) => [activity],
    () => seen.push(Object.values(store.get()).join(" ")),
  );
  return {
    seen,
    unsubscribe,
    report: (bytes: number, activity = "running") => store.set({ activity, bytes }),
  };
}

test("continuous progress is shown once per period, with its latest value", () => {
  const { seen, report } = watched();
  for (let bytes = 1; bytes <= 20; bytes++) {
    report(bytes);
    vi.advanceTimersByTime(PACE_MS / 10);
  }
  expect(seen).toEqual(["running 10", "running 20"]);
});

test("an urgent change is shown in the next task, together with the progress of other searches", () => {
  const [first, second] = [watched(), watched()];
  second.report(1);
  first.report(2, "idle");
  second.report(3);
  expect(first.seen).toEqual([]);
  vi.advanceTimersByTime(0);
  expect([first.seen, second.seen]).toEqual([["idle 2"], ["running 3"]]);
  vi.runAllTimers();
  expect(second.seen).toHaveLength(1);
});

test("a removed listener misses its pending change", () => {
  const { seen, report, unsubscribe } = watched();
  report(1);
  unsubscribe();
  vi.runAllTimers();
  expect(seen).toEqual([]);
});
