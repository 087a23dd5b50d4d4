"""Loads suite.py, as client/python/tests/conftest.py does."""

collect_ignore = ["client", "lint", "tidy"]  # programs that ctest runs


def pytest_addoption(pluginmanager):
    pluginmanager.import_plugin("suite")
