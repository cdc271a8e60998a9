"""Routes the requests of transactions to their coordinators, for both protocols."""
