# Certificates, join tokens and TLS sessions: both ends in one process.
add_library(tls-people STATIC tls_people.c)
target_link_libraries(tls-people PUBLIC node-tls)

tenure_test(test_certificate LIBS tls-people)
tenure_test(test_credentials LIBS tls-people node-credentials)
tenure_test(test_join_token LIBS node-tls)
tenure_test(test_key_screen LIBS tls-people)
tenure_test(test_tls_session LIBS tls-people)
