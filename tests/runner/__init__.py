"""The runner behind scripts/test. tests/steps.toml defines what it runs."""
