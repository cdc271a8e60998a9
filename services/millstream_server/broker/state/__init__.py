"""The state machine of a replica: leadership, the ISR and acknowledgements. No I/O."""
