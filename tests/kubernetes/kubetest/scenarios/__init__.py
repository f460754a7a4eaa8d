"""The scenarios. Importing a module registers them."""
