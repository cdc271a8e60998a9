"""A time budget whose clock moves only when a test says that work took time."""

from millstream_server.runtime.transport.time_budget import TimeBudget


class ManualBudget(TimeBudget):
    def __init__(self):
        super().__init__(lambda: self.now_s, lambda: self.now_s)
        self.now_s = 0.0

    def spend(self, ms):
        self.now_s += ms / 1000

    def keep_busy(self, clients=1, ms=1, *, urgent=False):
        """Add clients that never run out of work. Returns a function that stops them."""
        running = [True]

        def work(share):
            self.spend(ms)
            if running:
                share.queue(lambda: work(share))

        for _ in range(clients):
            share = self.new_share(urgent=urgent)
            share.queue(lambda share=share: work(share))
        return running.clear
