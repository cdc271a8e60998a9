"""The broker's bounded cache of downloaded ranges, from which workers read archived files."""
