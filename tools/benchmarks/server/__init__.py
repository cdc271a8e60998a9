"""One small server under the traffic of the sizing guide, with every log feature in use."""
