"""The exceptions in the sample logs."""

POOL_EXHAUSTED = """\
Traceback (most recent call last):
  File "/app/payments/api.py", line 58, in create_charge
    charge = ledger.record(order_id, amount)
  File "/app/payments/ledger.py", line 31, in record
    with pool.connection(timeout=5) as connection:
  File "/app/payments/db.py", line 74, in connection
    raise PoolTimeout(f"all {self.size} connections were busy for {timeout} s")
payments.db.PoolTimeout: all 2 connections were busy for 5 s"""

PAYMENTS_UNAVAILABLE = """\
Traceback (most recent call last):
  File "/app/shop/checkout.py", line 112, in place_order
    charge = payments.charge(order.id, order.total)
  File "/app/shop/clients.py", line 46, in charge
    raise ServiceUnavailable("payments", response.status)
shop.clients.ServiceUnavailable: payments returned 503"""

MISSING_PRICE = """\
Traceback (most recent call last):
  File "/app/shop/views.py", line 87, in product_page
    price = format_price(product, currency)
  File "/app/shop/prices.py", line 23, in format_price
    amount = product.prices[currency]
KeyError: 'CHF'"""

DEADLOCK = """\
Traceback (most recent call last):
  File "/app/inventory/api.py", line 40, in reserve
    stock.decrement(sku, quantity)
  File "/app/inventory/stock.py", line 66, in decrement
    cursor.execute(DECREMENT, (quantity, sku))
psycopg.errors.DeadlockDetected: deadlock detected"""

CONNECTION_RESET = """\
Traceback (most recent call last):
  File "/app/mailer/worker.py", line 52, in deliver
    relay.send(message)
  File "/app/mailer/relay.py", line 29, in send
    reply = self._socket.recv(1024)
ConnectionResetError: [Errno 104] Connection reset by peer"""
