"""One failure as each of several languages and frameworks logs it."""

_RUBY = "E, [2026-01-05T08:00:00.123456 #7] ERROR -- : "
FAILURES = {
    "laravel": '[2026-01-05 08:00:00] local.ERROR: tea {"exception":"[object] '
    "(Shop\\\\Gone(code: 0): tea at /app/Cart.php:3)\n[stacktrace]\n#0 /app/Pay.php(5): pay()\n"
    '#1 {main}\n"} ',
    "php": "PHP Fatal error:  Uncaught Gone: tea in /app/Cart.php:3\nStack trace:\n#0 {main}",
    "rails": f"{_RUBY}[r1]   \n[r1] Shop::Gone (tea):\n[r1]   \n[r1] app/cart.rb:9:in 'pay'",
    "ruby": f"{_RUBY}tea (Gone)\n/app/cart.rb:6:in `pay'\nbin/shop:9:in `<main>'",
    "rust": "thread 'main' panicked at src/cart.rs:2:5:\ntea\nis gone\nstack backtrace:\n"
    "   0: shop::pay\n             at ./src/cart.rs:2:5\nnote: Some details are omitted",
    "elixir": "08:00:00.123 [error] GenServer Cart terminating\n** (Shop.Gone) tea\n"
    "    (shop 1.0.0) lib/cart.ex:3: Cart.pay/1\nLast message: :pay\nState: []",
    "spring": "2026-01-05 08:00:00.123 INFO retrying\n\nshop.GoneException: tea\n"
    "\tat shop.Cart.pay(Cart.java:3)",
}
