# The linters are rows of tests/rounds; this shows that they can fail.
tenure_register(self COMMAND ${Python3_EXECUTABLE} -B ${CMAKE_CURRENT_SOURCE_DIR}/test_lint.py
    LABELS tidy)
