"""Loads suite.py, as client/python/tests/conftest.py does."""

collect_ignore = ["client"]  # test_manual.py there is a linter of the help, which ctest runs


def pytest_addoption(pluginmanager):
    pluginmanager.import_plugin("suite")
