"""The Parquet file of a sealed segment."""
