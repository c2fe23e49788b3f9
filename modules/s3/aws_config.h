/* Reads the settings that the AWS tools share: environment variables, and the profiles in
 * ~/.aws/config and ~/.aws/credentials. Source: the "AWS SDKs and Tools Reference Guide". */
#pragma once

#include <stdio.h>

#include "s3/url.h"

enum myco_aws_file { MYCO_AWS_CONFIG_FILE = 1, MYCO_AWS_CREDENTIALS_FILE = 2 };

/* The contents of both files. */
struct myco_aws_config {
    const char *profile;              /* the selected profile */
    bool is_profile_named;            /* It was selected by name, so it must exist. */
    char credentials_path[4096];      /* for error messages */
    struct myco_aws_setting *entries; /* the last one in the files comes first */
    struct myco_err err;              /* set if a file cannot be read or is malformed */
};

/* Reads the files, and selects `profile`, or else the one that the environment names. */
void myco_aws_config_load(struct myco_aws_config *config, const char *profile);
void myco_aws_config_free(struct myco_aws_config *config);

/* Returns the name of a configuration file of the old library boto that has keys, or NULL. */
const char *myco_aws_find_boto_keys(void);

bool myco_aws_has_profile(const struct myco_aws_config *config, const char *profile);

/* These return a setting, or NULL if it is missing or empty. */
const char *myco_aws_env(const char *variable);
const char *myco_aws_get_in(
    const struct myco_aws_config *config, unsigned files, const char *profile, const char *name);
/* The credentials file overrides the config file. */
const char *myco_aws_get(
    const struct myco_aws_config *config, const char *profile, const char *name);
/* The variable overrides the selected profile. */
const char *myco_aws_env_or_profile(
    const struct myco_aws_config *config, const char *variable, const char *name);
/* Returns the endpoint for a service, such as "sts", whose own variable is `variable`. */
const char *myco_aws_endpoint(
    const struct myco_aws_config *config, const char *service, const char *variable);

bool myco_aws_is_true(const char *value);

/* Fills in the region, endpoint and CA file where the URL has none. The region is then set. */
void myco_aws_complete_url(struct myco_s3_url *url);

/* Reads a stream to its end, and returns at most about `size_max` bytes of it as a string. */
char *myco_aws_read_text(FILE *stream, size_t size_max);
/* Reads a text file, without the white space at its end. */
int myco_aws_read_file(const char *path, char **text, struct myco_err *err);
/* Wipes and frees a string, which may be NULL. */
void myco_aws_free_secret(char *text);
